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

/// The places in the streams of all followed servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Offsets {
    /// A hash of the slots' owners on both sides; 0: neither is a cluster.
    pub(super) layout: u64,
    /// In the order of the servers' first slots.
    pub(super) each: Vec<Offset>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The group follows nothing.
    Nowhere,
    /// An importer loads a snapshot. Each attempt has another number.
    Loading(u64),
    At(Offsets),
    /// The groups of a cluster stop following. None takes writes before all have this position.
    Ending,
}

impl Position {
    pub(super) fn parse(text: &str) -> Option<Position> {
        let words: Vec<_> = text.split_whitespace().collect();
        let (layout, words) = match words[..] {
            [] => return Some(Position::Nowhere),
            ["ending"] => return Some(Position::Ending),
            ["loading", attempt] => return attempt.parse().ok().map(Position::Loading),
            ["layout", layout, ref rest @ ..] => (layout.parse().ok()?, rest),
            ref all => (0, all),
        };
        let offset = |[id, bytes, database]: &[&str; 3]| {
            Some(Offset {
                id: (*id).to_owned(),
                bytes: bytes.parse().ok()?,
                database: database.parse().ok()?,
            })
        };
        let (offsets @ [_, ..], []) = words.as_chunks() else {
            return None;
        };
        let each = offsets.iter().map(offset).collect::<Option<_>>()?;
        Some(Position::At(Offsets { layout, each }))
    }

    pub(super) fn offsets(&self) -> Option<&Offsets> {
        match self {
            Position::At(offsets) => Some(offsets),
            _ => None,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Position::Nowhere => Ok(()),
            Position::Ending => f.write_str("ending"),
            Position::Loading(attempt) => write!(f, "loading {attempt}"),
            Position::At(Offsets { layout, each }) => {
                let layout = (*layout != 0).then(|| format!("layout {layout}"));
                let each = each
                    .iter()
                    .map(|it| format!("{} {} {}", it.id, it.bytes, it.database));
                f.write_str(&layout.into_iter().chain(each).collect::<Vec<_>>().join(" "))
            }
        }
    }
}
