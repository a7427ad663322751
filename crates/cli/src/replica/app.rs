//! The state machines that the command can replicate.

use std::fmt;
use std::str::FromStr;

use electrode_redis_machine::settings::OtherFlags;
use electrode_redis_server::{Machine, Workers};
use electrode_store::Kv;

use super::flags::Quota;

/// A state machine, by its name on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum App {
    /// Echoes each request; for measurements.
    Null,
    /// A key-value store.
    Kv,
}

/// The empty store. It runs scripts also without `--resp`, since any replica may become the primary.
pub(super) fn store(quota: Quota, flags: OtherFlags) -> Machine {
    let store = quota.bytes().map_or_else(Kv::default, Kv::with_quota);
    Machine::new(store.evicting(quota.policy), Workers::Threads).with_flags(flags)
}

/// The table of state machines, by name.
const NAMES: [(App, &str); 2] = [(App::Kv, "kv"), (App::Null, "null")];

impl fmt::Display for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = NAMES.iter().find(|(app, _)| app == self);
        f.write_str(named.map_or("", |(_, name)| name))
    }
}

impl FromStr for App {
    type Err = String;

    fn from_str(text: &str) -> Result<App, String> {
        let named = NAMES.iter().find(|(_, name)| *name == text);
        named.map(|(app, _)| *app).ok_or_else(|| {
            let names = NAMES.map(|(_, name)| name).join(" or ");
            format!("there is no app {text:?}; expected {names}")
        })
    }
}

#[cfg(test)]
mod tests {
    use argh::FromArgs as _;

    use super::*;

    #[test]
    fn a_group_accepts_exactly_the_ops_that_the_store_can_execute() {
        let accepted = electrode_vr::Limits::default().op_bytes;
        assert_eq!(accepted, electrode_store::pipeline::MAX_PIPELINE_BYTES);
    }

    #[test]
    fn every_state_machine_is_in_the_help_and_in_the_nixos_module() {
        let exit = crate::replica::Replica::from_args(&["replica"], &["--help"]);
        let help = exit.expect_err("help ends the command").output;
        let module = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../nixos-modules/electrode.nix"
        );
        let module = std::fs::read_to_string(module).unwrap();
        let (_, option) = module.split_once("application = lib.mkOption {").unwrap();
        let (option, _) = option.split_once("};").unwrap();
        for (app, name) in NAMES {
            assert_eq!(app.to_string().parse(), Ok(app));
            let line = help
                .lines()
                .find(|line| line.trim_start().starts_with("--app "));
            assert!(line.unwrap().contains(name), "{name} in the help");
            assert!(
                option.contains(&format!("\"{name}\"")),
                "{name} in the module"
            );
        }
    }
}
