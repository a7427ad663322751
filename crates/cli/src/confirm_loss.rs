//! `electrode confirm-loss`: clears the report that a power cut may have cost writes (docs/operating/recovery.md).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use argh::FromArgs;
use electrode::ClientKey;
use electrode_client::{GroupKey, Membership};

use crate::arguments::Time;
use crate::cluster::all_covered;
use crate::member::{config_and_keys, exit_code, known_addresses};

/// Confirm that you know of the writes that a power cut may have cost.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "confirm-loss",
    note = "With --durability adaptive, a power cut of all machines at once may cost the last writes. The group serves again by \
            itself, but `electrode status` and an alert report the loss until you run this. It changes no data.",
    error_code(1, "the confirmation was refused or timed out"),
    error_code(2, "the command line, the configuration or the key is wrong"),
    error_code(3, "the group doesn't answer")
)]
pub(crate) struct ConfirmLoss {
    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt)
    #[argh(option)]
    config: Option<PathBuf>,

    /// the file with the group's secret key (default: $CREDENTIALS_DIRECTORY/group-key if it exists,
    /// otherwise none)
    #[argh(option)]
    group_key_file: Option<PathBuf>,

    /// how long to wait for each shard (default: 10s)
    #[argh(option, default = "Time(Duration::from_secs(10))")]
    timeout: Time,
}

pub(crate) fn run(arguments: &ConfirmLoss) -> ExitCode {
    confirm(arguments).map_or_else(
        |error| {
            eprintln!("electrode confirm-loss: {error:#}");
            exit_code(&error)
        },
        |()| ExitCode::SUCCESS,
    )
}

fn confirm(arguments: &ConfirmLoss) -> anyhow::Result<()> {
    let (file, keys) = config_and_keys(
        arguments.config.clone(),
        arguments.group_key_file.as_deref(),
    )?;
    let (key, encrypts) = (keys.own, file.encrypt);
    for (name, config) in all_covered(&file, ClientKey::of_group(key).as_ref())? {
        let mut group = Membership::new(&known_addresses(&config)?, GroupKey { key, encrypts })?;
        match group
            .confirm_loss(arguments.timeout.0)
            .inspect_err(|_| eprint!("{name}"))?
        {
            None => println!("{name}there is no loss to confirm"),
            Some(loss) => {
                let time = std::time::UNIX_EPOCH + Duration::from_millis(loss.after.0);
                println!(
                    "{name}confirmed: the writes from {} until the failure may be lost",
                    humantime::format_rfc3339_millis(time)
                );
            }
        }
    }
    Ok(())
}
