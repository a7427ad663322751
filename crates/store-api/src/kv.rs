//! An ordered map of bytes to bytes: its operations and their results.
//!
//! Ops and results borrow their bytes: encoding copies them once into the message, and decoding
//! copies nothing. A [`KvTxn`] contains only plain ops, never another transaction, so that decoding
//! can't recurse.

use serde::{Deserialize, Serialize};

use crate::answer::{as_bytes, as_optional_bytes};
use crate::pipeline::{PIPELINE, Received, put, take};

/// The longest key, in bytes.
pub const MAX_KEY_BYTES: usize = 4 << 10;

/// The longest value, in bytes: 1,000 KiB. With its key it fits into one op. An append that would
/// make it longer is refused.
pub const MAX_VALUE_BYTES: usize = 1000 << 10;

/// The longest key of Redis's commands, in bytes. Below level 2 it is [`MAX_KEY_BYTES`].
pub const MAX_REDIS_KEY_BYTES: usize = 64 << 10;

/// The longest string or element of Redis's commands, in bytes. Below level 2 it is
/// [`MAX_VALUE_BYTES`].
pub const MAX_REDIS_VALUE_BYTES: usize = 64 << 20;

/// From level 4 on, APPEND, SETRANGE and the commands for bits let a string grow to so many bytes.
pub const MAX_GROWN_STRING_BYTES: usize = 512 << 20;

/// Most bytes of keys and values in a result (their lengths take a few more), so that it fits into
/// one datagram. A single value may be longer.
pub const MAX_RESULT_BYTES: usize = 48 << 10;

/// The longest result of one command or op alone, in bytes: room for any value.
pub const MAX_ANSWER_BYTES: usize = 1 << 20;

/// The highest cost of a transaction: bytes that are compared, copied and hashed, where a look-up
/// counts as 256. Such a transaction takes some hundred microseconds at most, so that other
/// requests don't wait long. A costlier one is answered by [`KvResult::TooCostly`].
pub const MAX_COST: u64 = 256 << 10;

/// Most compares of a transaction, and most ops in each of its two branches.
pub const MAX_TXN_STEPS: usize = 128;

/// One operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvOp<'a> {
    /// Reads a key's value: [`KvResult::Value`].
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Sets a key: [`KvResult::Stored`].
    Put {
        /// The key.
        key: &'a [u8],
        /// Its new value.
        #[serde(serialize_with = "as_bytes")]
        value: &'a [u8],
    },
    /// Removes a key: [`KvResult::Deleted`].
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Sets a key if it has the expected value: [`KvResult::Stored`] or [`KvResult::Mismatch`].
    CompareAndSwap {
        /// The key.
        key: &'a [u8],
        /// The expected value; `None`: the key doesn't exist.
        expected: Option<&'a [u8]>,
        /// Its new value.
        new: &'a [u8],
    },
    /// Appends to a key's value; a missing key counts as empty: [`KvResult::Appended`].
    Append {
        /// The key.
        key: &'a [u8],
        /// The bytes to append.
        #[serde(serialize_with = "as_bytes")]
        value: &'a [u8],
    },
    /// Lists the keys with a prefix, in order, with their values: [`KvResult::Entries`].
    Scan {
        /// The prefix; empty: every key.
        prefix: &'a [u8],
        /// List only keys after this one, to continue an earlier scan.
        after: Option<&'a [u8]>,
        /// List at most this many keys.
        limit: u32,
    },
    /// Counts the keys with a prefix: [`KvResult::Count`]. The store maintains counts, so this
    /// takes no longer for many keys. A key that has expired may still be counted for some ops.
    Count {
        /// The prefix; empty: every key.
        prefix: &'a [u8],
    },
    /// Asks for the latest changes of keys with a prefix, in order: [`KvResult::Changes`] or
    /// [`KvResult::Compacted`]. It is answered as a read only, and never in a transaction.
    Changes {
        /// The prefix; empty: every key.
        prefix: &'a [u8],
        /// The number of the last change that is known already; `None`: all so far.
        after: Option<u64>,
    },
}

/// A transaction: compares, then one of two lists of ops, all in one step. Its result is a
/// [`TxnResult`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvTxn<'a> {
    /// The conditions for `success`, checked before any op is executed.
    pub compares: Vec<Compare<'a>>,
    /// The ops that are executed, in order, if all compares hold.
    pub success: Vec<KvOp<'a>>,
    /// The ops that are executed, in order, if not.
    pub failure: Vec<KvOp<'a>>,
}

/// A condition of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The expected value; `None`: the key doesn't exist.
    pub expected: Option<&'a [u8]>,
}

/// The answer to a [`KvOp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvResult<'a> {
    /// The value, or `None` if the key doesn't exist.
    Value(#[serde(serialize_with = "as_optional_bytes")] Option<&'a [u8]>),
    /// The key has the new value.
    Stored,
    /// The key doesn't exist any more.
    Deleted {
        /// Whether it existed before.
        existed: bool,
    },
    /// The key doesn't have the expected value; nothing changed.
    Mismatch {
        /// Its value; `None`: the key doesn't exist.
        actual: Option<&'a [u8]>,
    },
    /// The value was extended.
    Appended {
        /// The new length, in bytes.
        length: u64,
    },
    /// The entries that a scan found.
    Entries {
        /// Keys and values, ascending by key. A key that is no string, or one that is too long for a
        /// result, has no value here.
        #[serde(borrow)]
        entries: Vec<(&'a [u8], Option<&'a [u8]>)>,
        /// Whether there are more, which didn't fit [`KvOp::Scan`]'s `limit` or
        /// [`MAX_RESULT_BYTES`].
        more: bool,
    },
    /// The number of keys.
    Count(u64),
    /// The key or the value would be longer than is allowed; nothing changed.
    TooLarge,
    /// The op was executed, but there was no room for its result: in a transaction, or for a string
    /// above [`MAX_ANSWER_BYTES`], which only Redis's commands can store.
    Omitted,
    /// The bytes aren't an operation; nothing changed.
    BadOperation,
    /// The transaction might cost more than [`MAX_COST`]; nothing changed. Split it into smaller
    /// ones.
    TooCostly,
    /// The key has a list, a hash or a set; nothing changed.
    WrongType,
    /// The store has reached its quota, and deleting makes room; or it follows another server, and takes no
    /// writes. Nothing changed.
    Full,
    /// The latest changes of keys.
    Changes {
        /// The changes, in order. A new time of expiry is none.
        #[serde(borrow)]
        changes: Vec<Changed<'a>>,
        /// There are no others up to this change of the store. To go on, ask for those after it.
        upto: u64,
        /// The number of the store's last change. If it is higher, there may be more to ask for.
        present: u64,
    },
    /// The replica doesn't remember all changes after that one. Read the keys again, and then go on
    /// after the present change.
    Compacted {
        /// The number of the store's last change.
        present: u64,
    },
}

/// A key that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed<'a> {
    /// The change's number. The store counts all its changes; some numbers are never told.
    pub version: u64,
    /// The key.
    pub key: &'a [u8],
    /// What it has since then.
    pub new: NewValue<'a>,
}

/// What a key has after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewValue<'a> {
    /// A string.
    String(&'a [u8]),
    /// A value of another type, or a string that is too long for a result.
    Other,
    /// Nothing: the key doesn't exist any more.
    Nothing,
}

/// The answer to a [`KvTxn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult<'a> {
    /// Whether all compares held.
    pub succeeded: bool,
    /// The results of the branch that was executed.
    pub results: Vec<KvResult<'a>>,
}

/// Why bytes can't be decoded as a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResultError {
    /// The state machine couldn't decode the transaction, or it has more than [`MAX_TXN_STEPS`]
    /// steps.
    #[error("the state machine refused the transaction as malformed")]
    BadOperation,
    /// The transaction might cost more than [`MAX_COST`]; nothing of it was executed.
    #[error("the state machine refused the transaction as too costly; split it")]
    TooCostly,
    /// The bytes aren't a result of this state machine.
    #[error("not an answer of the key-value store")]
    Malformed,
}

/// The first byte of an operation: a single op, or a transaction.
pub const SINGLE: u8 = 0;
const TXN: u8 = 1;

/// The first byte of a result. It differs from an operation's, so that an op that is echoed isn't
/// taken for its result.
const SINGLE_RESULT: u8 = 2;
/// The same for a transaction.
pub const TXN_RESULT: u8 = 3;

impl<'a> KvOp<'a> {
    /// The op's bytes for a request.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        put(self, vec![SINGLE])
    }

    /// Whether the op changes nothing.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            KvOp::Get { .. } | KvOp::Scan { .. } | KvOp::Count { .. } | KvOp::Changes { .. }
        )
    }

    /// Whether the op uses only keys with this prefix.
    #[must_use]
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        self.key().starts_with(prefix)
    }

    /// The op's key or prefix.
    #[must_use]
    pub fn key(&self) -> &'a [u8] {
        match *self {
            KvOp::Get { key }
            | KvOp::Put { key, .. }
            | KvOp::Delete { key }
            | KvOp::CompareAndSwap { key, .. }
            | KvOp::Append { key, .. } => key,
            KvOp::Scan { prefix, .. } | KvOp::Count { prefix } | KvOp::Changes { prefix, .. } => {
                prefix
            }
        }
    }
}

impl<'a> KvTxn<'a> {
    /// The transaction's bytes for a request.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let bytes = put(&self.compares, vec![TXN]);
        put(&self.failure, put(&self.success, bytes))
    }

    /// Whether compares and ops use only keys with this prefix.
    #[must_use]
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        let mut compares = self.compares.iter();
        let mut ops = self.success.iter().chain(&self.failure);
        compares.all(|compare| compare.key.starts_with(prefix))
            && ops.all(|op| op.is_within(prefix))
    }
}

impl<'a> KvResult<'a> {
    /// The bytes of the answer to a [`KvOp`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let value = match self {
            KvResult::Value(Some(value)) => value.len(),
            _ => 0,
        };
        // Tags and a number take less than 16 bytes, so most results are allocated once.
        let mut bytes = Vec::with_capacity(16 + value);
        bytes.push(SINGLE_RESULT);
        put(self, bytes)
    }

    /// Decodes the answer to a [`KvOp`].
    ///
    /// # Errors
    /// [`ResultError::Malformed`].
    pub fn decode(bytes: &'a [u8]) -> Result<KvResult<'a>, ResultError> {
        match bytes.split_first() {
            Some((&SINGLE_RESULT, rest)) => {
                let (result, rest) = take(rest).ok_or(ResultError::Malformed)?;
                if rest.is_empty() {
                    Ok(result)
                } else {
                    Err(ResultError::Malformed)
                }
            }
            _ => Err(ResultError::Malformed),
        }
    }
}

impl<'a> TxnResult<'a> {
    /// Decodes the answer to a [`KvTxn`].
    ///
    /// # Errors
    /// [`ResultError`].
    pub fn decode(bytes: &'a [u8]) -> Result<TxnResult<'a>, ResultError> {
        let Some((&TXN_RESULT, rest)) = bytes.split_first() else {
            return Err(match KvResult::decode(bytes) {
                Ok(KvResult::BadOperation) => ResultError::BadOperation,
                Ok(KvResult::TooCostly) => ResultError::TooCostly,
                _ => ResultError::Malformed,
            });
        };
        let (succeeded, rest) = take::<bool>(rest).ok_or(ResultError::Malformed)?;
        let (results, rest) = take_list(rest).ok_or(ResultError::Malformed)?;
        if rest.is_empty() {
            Ok(TxnResult { succeeded, results })
        } else {
            Err(ResultError::Malformed)
        }
    }
}

/// A decoded request.
#[derive(Debug)]
pub enum Operation<'a> {
    /// One operation.
    Single(KvOp<'a>),
    /// A transaction.
    Txn(KvTxn<'a>),
    /// Redis commands.
    Pipeline(Received<'a>),
}

impl<'a> Operation<'a> {
    /// Decodes a request; `None` if it is none of these.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Operation<'a>> {
        let (tag, rest) = bytes.split_first()?;
        let (operation, rest) = match *tag {
            SINGLE => {
                let (op, rest) = take(rest)?;
                (Operation::Single(op), rest)
            }
            TXN => {
                let (compares, rest) = take_list(rest)?;
                let (success, rest) = take_list(rest)?;
                let (failure, rest) = take_list(rest)?;
                let mut steps = success.iter().chain(&failure);
                if steps.any(|op| matches!(op, KvOp::Changes { .. })) {
                    return None;
                }
                (
                    Operation::Txn(KvTxn {
                        compares,
                        success,
                        failure,
                    }),
                    rest,
                )
            }
            PIPELINE => (Operation::Pipeline(Received::decode(bytes)?), &[][..]),
            _ => return None,
        };
        rest.is_empty().then_some(operation)
    }
}

/// Decodes a list in postcard's format, but checks its length before it allocates memory.
fn take_list<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<(Vec<T>, &'a [u8])> {
    let (count, mut rest) = take::<u32>(bytes)?;
    let count = usize::try_from(count)
        .ok()
        .filter(|count| *count <= MAX_TXN_STEPS)?;
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        let (item, after) = take(rest)?;
        items.push(item);
        rest = after;
    }
    Some((items, rest))
}
