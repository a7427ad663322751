//! Parses a text into a [`Config`]. Errors name the place and what was expected there.

use std::fmt;

use electrode_vr::MAX_REPLICAS;

use crate::endpoint::Endpoint;
use crate::text::{self, Comments, NotText};
use crate::{Config, cluster};

/// The most failures that a group of [`MAX_REPLICAS`] survives.
const MAX_F: usize = (MAX_REPLICAS - 1) / 2;

/// Why there is no configuration; displayed as `file:line:column: expected ..., found ...`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file can't be read.
    #[error("{file}: can't be read: {error}")]
    Read {
        /// The file.
        file: String,
        /// The system's error.
        error: String,
    },
    /// The file has more than [`crate::MAX_FILE_BYTES`] bytes.
    #[error("{file}: longer than {limit} bytes; check that it is the right file", limit = crate::MAX_FILE_BYTES)]
    TooLong {
        /// The file.
        file: String,
    },
    /// The text isn't a configuration.
    #[error("{place}: expected {expected}, found {found}")]
    Unexpected {
        /// The place of the mistake.
        place: Place,
        /// The text that was expected there.
        expected: String,
        /// The text that is there.
        found: String,
    },
}

/// A place in a file, displayed as `file:line:column`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file's name.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

impl Config {
    /// Parses the text of a configuration; `file_name` is used only in errors.
    ///
    /// # Errors
    /// [`ConfigError::Unexpected`], for the first mistake.
    pub fn parse(text: &str, file_name: &str) -> Result<Config, ConfigError> {
        Config::parse_bytes(text.as_bytes(), file_name)
    }

    pub(crate) fn parse_bytes(bytes: &[u8], file_name: &str) -> Result<Config, ConfigError> {
        let text = text::decode(bytes, Comments::Anywhere);
        let text = text.map_err(|error| ConfigError::not_text(error, file_name))?;
        let mut group = Group::default();
        let mut last = 1;
        for (index, line) in text.lines().enumerate() {
            last = index + 1;
            let line = Line {
                file: file_name,
                number: last,
                text: line,
            };
            group.take(line)?;
        }
        // If something is missing, the error points to the end of the file.
        let end_column = text
            .lines()
            .last()
            .map_or(1, |line| line.chars().count() + 1);
        let end = Place {
            file: file_name.to_owned(),
            line: last,
            column: end_column,
        };
        group.finish(file_name, end)
    }
}

impl ConfigError {
    fn not_text(NotText { line, column, byte }: NotText, file: &str) -> ConfigError {
        ConfigError::Unexpected {
            place: Place {
                file: file.to_owned(),
                line,
                column,
            },
            expected: "UTF-8 text".to_owned(),
            found: format!("the byte {byte:#04x}"),
        }
    }
}

/// The group, as far as it has been parsed.
#[derive(Default)]
struct Group {
    f: Option<(usize, Place)>,
    replicas: Vec<(Endpoint, Place)>,
    encrypt: bool,
    cluster: cluster::Lines,
}

impl Group {
    fn take(&mut self, line: Line<'_>) -> Result<(), ConfigError> {
        let mut words = line.words();
        let Some((at, keyword)) = words.next() else {
            return Ok(());
        };
        let what = match keyword.to_ascii_lowercase().as_str() {
            "f" => "a number, the failures to tolerate",
            "replica" => "host:port",
            "cluster" => "the cluster's name",
            "shards" => "the number of shards on each machine",
            "shard" => return self.cluster.take_shard(line),
            "encrypt" => {
                self.encrypt = true;
                let extra = words.next();
                return extra.map_or(Ok(()), |(at, it)| {
                    Err(line.unexpected(at, "the end of the line", it))
                });
            }
            _ => {
                return Err(line.unexpected(
                    at,
                    "`f`, `replica`, `encrypt`, `cluster` or `shard`",
                    keyword,
                ));
            }
        };
        let end = line.end();
        let Some((value_at, value)) = words.next() else {
            return Err(line.unexpected(end, what, ""));
        };
        if let Some((at, extra)) = words.next() {
            return Err(line.unexpected(at, "the end of the line", extra));
        }
        if keyword.eq_ignore_ascii_case("f") {
            self.take_f(line, at, value_at, value)
        } else if keyword.eq_ignore_ascii_case("cluster") {
            self.cluster.take_name(line, value_at, value)
        } else if keyword.eq_ignore_ascii_case("shards") {
            self.cluster.take_count(line, value_at, value)
        } else {
            self.take_replica(line, value_at, value)
        }
    }

    fn take_f(
        &mut self,
        line: Line<'_>,
        at: usize,
        value_at: usize,
        value: &str,
    ) -> Result<(), ConfigError> {
        if let Some((_, first)) = &self.f {
            let expected = format!("one `f` line only (the first is line {})", first.line);
            return Err(line.unexpected(at, &expected, "f"));
        }
        let digits = value.bytes().all(|digit| digit.is_ascii_digit());
        let f = value.parse().ok().filter(|f| digits && *f <= MAX_F);
        let Some(f) = f else {
            return Err(line.unexpected(value_at, &format!("a number from 0 to {MAX_F}"), value));
        };
        self.f = Some((f, line.place(value_at)));
        Ok(())
    }

    fn take_replica(&mut self, line: Line<'_>, at: usize, value: &str) -> Result<(), ConfigError> {
        let endpoint = Endpoint::parse(value).map_err(|error| {
            line.unexpected(at + error.offset, error.expected, &value[error.offset..])
        })?;
        let canonical = endpoint.canonical();
        let none = endpoint.is_none();
        if !none
            && let Some((_, first)) = self
                .replicas
                .iter()
                .find(|(other, _)| other.canonical() == canonical)
        {
            let expected = format!("a replica other than the one of line {}", first.line);
            return Err(line.unexpected(at, &expected, value));
        }
        if self.replicas.len() == MAX_REPLICAS {
            let expected = format!("at most {MAX_REPLICAS} replicas");
            return Err(line.unexpected(at, &expected, "one more"));
        }
        self.replicas.push((endpoint, line.place(at)));
        Ok(())
    }

    fn finish(self, file: &str, end: Place) -> Result<Config, ConfigError> {
        let given = self.f.is_some();
        let count = self.replicas.len();
        let listed = self.replicas.iter().filter(|(it, _)| !it.is_none()).count();
        if listed == 0 && self.f.is_none() {
            let expected = "a `replica` line".to_owned();
            return Err(ConfigError::Unexpected {
                place: end,
                expected,
                found: END.to_owned(),
            });
        }
        let survives = listed.saturating_sub(1) / 2;
        let (f, f_place) = self.f.unwrap_or_else(|| (survives, end.clone()));
        let needed = 2 * f + 1;
        if count != needed && given {
            let place = self
                .replicas
                .get(needed)
                .map_or(end, |(_, place)| place.clone());
            return Err(ConfigError::Unexpected {
                place,
                expected: format!("{needed} replicas (2f+1 with f = {f})"),
                found: count.to_string(),
            });
        }
        let mut warnings = Vec::new();
        if f == 0 {
            warnings.push(format!("{f_place}: f is 0: the group survives no failure"));
        }
        let (replicas, places): (Vec<_>, Vec<_>) = self.replicas.into_iter().unzip();
        let lines = places.into_iter().map(|place| place.line).collect();
        Ok(Config {
            f,
            cluster: self.cluster.finish(&replicas)?,
            replicas,
            warnings,
            encrypt: self.encrypt,
            key_file: None,
            directory: None,
            file: file.to_owned(),
            lines,
        })
    }
}

/// The `found` of an error at the end of the file.
const END: &str = "the end of the file";

/// One line, with its file and number.
#[derive(Clone, Copy)]
pub(crate) struct Line<'a> {
    file: &'a str,
    number: usize,
    text: &'a str,
}

impl<'a> Line<'a> {
    /// The words and their byte offsets.
    pub(crate) fn words(self) -> impl Iterator<Item = (usize, &'a str)> {
        let content = self.text;
        content
            .split_whitespace()
            .map(move |word| (word.as_ptr().addr() - content.as_ptr().addr(), word))
    }

    /// The byte offset after the last word.
    pub(crate) fn end(self) -> usize {
        self.text.trim_end().len()
    }

    pub(crate) fn place(self, offset: usize) -> Place {
        let column = self.text[..offset].chars().count() + 1;
        Place {
            file: self.file.to_owned(),
            line: self.number,
            column,
        }
    }

    pub(crate) fn unexpected(self, offset: usize, expected: &str, found: &str) -> ConfigError {
        let found = match found {
            "" => "the end of the line".to_owned(),
            // An invisible character would make the word look right.
            found => format!("`{}`", found.escape_debug()),
        };
        ConfigError::Unexpected {
            place: self.place(offset),
            expected: expected.to_owned(),
            found,
        }
    }
}
