//! Benchmarks of the library. Each replica is a process of this program, on loopback.

mod large;
#[expect(dead_code, reason = "the example's `main`")]
#[path = "../../../../crates/electrode/examples/ledger.rs"]
mod ledger;
mod peer;
mod processes;
mod rates;

use anyhow::Result;
use argh::FromArgs;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmarks of a typed application.
#[derive(FromArgs)]
struct Arguments {
    #[argh(subcommand)]
    command: Command,
}

#[derive(FromArgs)]
#[argh(subcommand)]
enum Command {
    Ledger(rates::Arguments),
    Large(large::Arguments),
    Replica(processes::Arguments),
}

fn main() -> Result<()> {
    match argh::from_env::<Arguments>().command {
        Command::Ledger(arguments) => runtime()?.block_on(rates::run(&arguments)),
        Command::Large(arguments) => runtime()?.block_on(large::run(&arguments)),
        Command::Replica(arguments) => processes::serve(&arguments),
    }
}

/// One thread is the fastest choice for openraft, with three replicas and their clients on two cores.
fn runtime() -> Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    Ok(builder.enable_all().build()?)
}
