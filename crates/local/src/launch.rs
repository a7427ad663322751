//! How a replica's process is started.

use std::path::PathBuf;

/// A replica's binary and options. The group adds the configuration, the index, the state
/// directory and the interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The `electrode` command, or a binary that takes the same options.
    pub binary: PathBuf,
    /// Its subcommand: `replica`.
    pub subcommand: String,
    /// The value of `--accelerate`.
    pub accelerate: String,
    /// Further options.
    pub arguments: Vec<String>,
    /// Variables that name files, for the replica and for the group's commands.
    pub environment: Vec<(&'static str, PathBuf)>,
    /// Seconds by which its clocks are ahead of the machine's; see
    /// [`has_time_namespaces`](crate::has_time_namespaces).
    pub clock_ahead_s: u32,
}

impl Launch {
    /// An unaccelerated replica with the default options.
    #[must_use]
    pub fn new(binary: impl Into<PathBuf>) -> Launch {
        Launch {
            binary: binary.into(),
            subcommand: "replica".to_owned(),
            accelerate: "none".to_owned(),
            arguments: Vec::new(),
            environment: Vec::new(),
            clock_ahead_s: 0,
        }
    }

    /// The same with this value of `--accelerate`.
    #[must_use]
    pub fn accelerate(mut self, programs: &str) -> Launch {
        programs.clone_into(&mut self.accelerate);
        self
    }

    /// The same with more options.
    #[must_use]
    pub fn with(mut self, arguments: &[&str]) -> Launch {
        let arguments = arguments.iter().map(|word| (*word).to_owned());
        self.arguments.extend(arguments);
        self
    }
}
