//! How far a group has followed its source. The group stores it as text.

use std::fmt;

/// A place in a server's replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Offset {
    /// The replication ID.
    pub(super) id: String,
    /// The bytes of the stream so far.
    pub(super) bytes: u64,
    /// The database that it has selected.
    pub(super) database: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The group follows nothing.
    Nowhere,
    /// An importer loads a snapshot. Each attempt has another number.
    Loading(u64),
    At(Offset),
}

impl Position {
    pub(super) fn parse(text: &str) -> Option<Position> {
        Some(match text.split_whitespace().collect::<Vec<_>>()[..] {
            [] => Position::Nowhere,
            ["loading", attempt] => Position::Loading(attempt.parse().ok()?),
            [id, bytes, database] => Position::At(Offset {
                id: id.to_owned(),
                bytes: bytes.parse().ok()?,
                database: database.parse().ok()?,
            }),
            _ => return None,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Position::Nowhere => Ok(()),
            Position::Loading(attempt) => write!(f, "loading {attempt}"),
            Position::At(it) => write!(f, "{} {} {}", it.id, it.bytes, it.database),
        }
    }
}
