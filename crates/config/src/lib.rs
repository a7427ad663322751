//! config.txt: the group in the classic format.
//!
//! ```text
//! # comments and blank lines anywhere
//! f 1
//! replica alpha.example:51510
//! replica 10.0.0.2:51510
//! replica [2001:db8::3]:51510
//! ```
//! `f` is the number of failures that the group survives. It may be left out, and the group may then
//! have any size from 1 on. After a change of the members, `replica none` keeps the place of one that
//! was removed. A line `encrypt` has replicas and clients encrypt their messages. The lines `cluster`, `shard`
//! and `shards` describe a [`Cluster`].
//!
//! Parsing uses neither the network nor a resolver; only [`Config::resolve`] and [`Resolver`] do.

#![forbid(unsafe_code)]

mod cluster;
mod endpoint;
mod parse;
mod resolve;
mod resolver;
pub mod text;

use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

pub use cluster::{
    Cluster, MOST_PER_MACHINE, SHARDS_FILE, Shard, of_local_shard, recorded_shards, with_machines,
    with_own_replicas, with_shards,
};
pub use endpoint::Endpoint;
pub use parse::{ConfigError, Place};
pub use resolve::ResolveError;
pub use resolver::Resolver;

/// The longest configuration file, in bytes; far more than the largest group needs.
pub const MAX_FILE_BYTES: usize = 64 << 10;

/// The name of the file with the group's key, beside a configuration file that has the line `encrypt`.
pub const KEY_FILE: &str = "group-key";

/// A group of replicas. A replica's index is its position in [`Config::replicas`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The number of failures that the group survives.
    pub f: usize,
    /// The replicas, in order.
    pub replicas: Vec<Endpoint>,
    /// Warnings about settings that are allowed but risky, each a line `file:line:column: message`.
    pub warnings: Vec<String>,
    /// Whether replicas and clients encrypt their messages, and take no cleartext: the line `encrypt`.
    pub encrypt: bool,
    /// The cluster that the group belongs to: the lines `cluster` and `shard`.
    pub cluster: Option<Cluster>,
    /// The file with the key that replicas and clients use unless they are given another. With the line `encrypt`,
    /// [`Config::load`] finds `group-key` beside the configuration file.
    pub key_file: Option<PathBuf>,
    /// The directory of the file, if the configuration was loaded from one.
    directory: Option<PathBuf>,
    /// The name of the file, for later errors.
    file: String,
    /// The line of each replica in the file, from 1.
    lines: Vec<usize>,
}

impl Config {
    /// Reads and parses a file.
    ///
    /// # Errors
    /// The file can't be read, is too long, or isn't a configuration: see [`ConfigError`].
    pub fn load(path: impl AsRef<Path>) -> Result<Config, ConfigError> {
        let path = path.as_ref();
        let file = path.display().to_string();
        match text::read_bytes(path, MAX_FILE_BYTES) {
            Ok(bytes) => Ok(Config::parse_bytes(&bytes, &file)?.beside(path)),
            Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                Err(ConfigError::TooLong { file })
            }
            Err(error) => Err(ConfigError::Read {
                file,
                error: error.to_string(),
            }),
        }
    }

    fn beside(mut self, file: &Path) -> Config {
        let key_file = file.with_file_name(KEY_FILE);
        self.key_file = (self.encrypt && key_file.exists()).then_some(key_file);
        self.directory = Some(file.with_file_name("."));
        self
    }

    /// The state directory of a replica that was given none: `electrode-INDEX.state` in the working directory, or else
    /// beside the configuration file.
    ///
    /// A new one is only for a working directory that has that file, and otherwise the result is `None`. A start from
    /// the wrong directory would form a new, empty group.
    #[must_use]
    pub fn default_state_dir(&self, index: u8) -> Option<PathBuf> {
        let here = PathBuf::from(format!("electrode-{index}.state"));
        if here.exists() {
            return Some(here);
        }
        let directory = self.directory.as_ref()?.canonicalize().ok()?;
        if Path::new(".").canonicalize().ok()? == directory {
            return Some(here);
        }
        Some(directory.join(here)).filter(|beside| beside.exists())
    }
}

/// The configuration as a file: parsing it gives the same group.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.replicas.len() == 2 * self.f + 1 {
            writeln!(f, "f {}", self.f)?;
        }
        if self.encrypt {
            writeln!(f, "encrypt")?;
        }
        self.replicas
            .iter()
            .try_for_each(|replica| writeln!(f, "replica {replica}"))?;
        self.cluster.iter().try_for_each(|it| write!(f, "{it}"))
    }
}

/// Compiles and runs the example of the README with the doc tests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
