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
use std::path::Path;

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
            Ok(bytes) => Config::parse_bytes(&bytes, &file),
            Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                Err(ConfigError::TooLong { file })
            }
            Err(error) => Err(ConfigError::Read {
                file,
                error: error.to_string(),
            }),
        }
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
