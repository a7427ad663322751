//! `electrode-bench replica-with-ballast`: a replica that holds a given amount of unused memory.
//! When a large process is killed, the kernel frees its memory before it closes its files and
//! links, and so before it detaches its programs. A state of that size would have the same effect,
//! but would need checkpoints and transfers of that size as well.

use std::hint::black_box;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use argh::FromArgs;
use electrode_config::Config;
use electrode_lab::Launch;
use electrode_replica::{Accelerate, Options};
use electrode_store::Kv;
use electrode_vr::ReplicaId;

/// The command's name.
pub const SUBCOMMAND: &str = "replica-with-ballast";

/// Bytes of one allocation of the ballast; about the size of a value in a store.
const PIECE: usize = 1 << 10;

/// one replica, as `electrode replica`, with memory that it has no use for
#[derive(FromArgs, Debug)]
struct Arguments {
    /// configuration file
    #[argh(option)]
    config: PathBuf,
    /// which replica this one is, from 0
    #[argh(option)]
    index: u8,
    /// network interface for the fast path
    #[argh(option)]
    interface: Option<String>,
    /// how much of the fast path to use
    #[argh(option, default = "Accelerate::Auto")]
    accelerate: Accelerate,
    /// where the promise is kept
    #[argh(option)]
    state_dir: PathBuf,
    /// mebibytes to have besides
    #[argh(option)]
    ballast_mib: u32,
}

/// Replicas of this binary, which provides the command.
pub(crate) fn launch(ballast_mib: u32) -> Result<Launch> {
    let binary = std::env::current_exe().context("finding this binary")?;
    Ok(Launch {
        subcommand: SUBCOMMAND.to_owned(),
        ..Launch::new(binary).with(&["--ballast-mib", &ballast_mib.to_string()])
    })
}

/// Runs such a replica until it is told to stop.
///
/// # Errors
/// Bad arguments, or an error of the replica.
pub fn replica_with_ballast(arguments: &[&str]) -> Result<()> {
    let arguments = match Arguments::from_args(&[SUBCOMMAND], arguments) {
        Ok(arguments) => arguments,
        Err(early) if early.status.is_ok() => {
            println!("{}", early.output);
            return Ok(());
        }
        Err(early) => bail!("{}", early.output.trim_end()),
    };
    let pieces = usize::try_from(arguments.ballast_mib)? * (1 << 20) / PIECE;
    let ballast: Vec<Box<[u8]>> = (0..pieces).map(|_| vec![1; PIECE].into()).collect();
    let replicas = Config::load(&arguments.config)?.resolve()?;
    let options = Options {
        accelerate: arguments.accelerate,
        interface: arguments.interface,
        handle_signals: true,
        ..Options::new(replicas, ReplicaId(arguments.index), arguments.state_dir)
    };
    electrode_replica::run(options, Kv::default())?;
    black_box(ballast);
    Ok(())
}
