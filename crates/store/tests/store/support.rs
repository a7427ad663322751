//! Runs commands on a store, and writes their answers down.

use electrode_store::Kv;
use electrode_store::answer::{Answer, format_double};
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_vr::{ClientId, Context, CoreMachine as _, OpNumber, StateMachine, UnixTime};

/// The level of operations at which all commands are known.
const LEVEL: u32 = electrode_store::level::LATEST;

/// A store and the number and time of its next op.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    pub(crate) kv: Kv,
    pub(crate) op: u64,
    /// In milliseconds.
    pub(crate) time: u64,
}

/// An answer to one command, as version 2 of the protocol has it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reply {
    Null,
    NullArray,
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Array(Vec<Reply>),
}

impl Reply {
    /// The bytes of a bulk string.
    #[track_caller]
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        match self {
            Reply::Bulk(bytes) => bytes,
            other => panic!("{other:?} is no string"),
        }
    }
}

/// The wall clock, in milliseconds.
pub(crate) fn now() -> u64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap();
    since.as_millis().try_into().unwrap()
}

impl Store {
    /// As [`Store::run`], in the old version of the protocol.
    pub(crate) fn reply<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Reply {
        reply(&mut self.run(words).into_iter())
    }

    /// Applies an op's bytes.
    pub(crate) fn apply(&mut self, op: &[u8]) -> Vec<u8> {
        self.op += 1;
        let context =
            Context::new(OpNumber(self.op), ClientId(1), UnixTime(self.time)).at_level(LEVEL);
        self.kv.apply(&context, op)
    }

    /// Executes one command, through the log or as a read, if it is one.
    pub(crate) fn run<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Vec<Answer<'static>> {
        let mut pipeline = Pipeline::new(Asker {
            time: self.time,
            seed: self.op,
        });
        assert!(pipeline.push(words), "the command is too long");
        let op = pipeline.encode();
        let read = self.kv.read_at(self.time, &op);
        assert_eq!(read.is_some(), self.kv.is_read(&op));
        let result = match read.as_deref().map(PipelineResult::decode) {
            None | Some(Ok(PipelineResult::Overdue)) => self.apply(&op),
            Some(_) => read.expect("it was looked at"),
        };
        // Tests are short, so they need not free their answers.
        let result: &'static [u8] = result.leak();
        match PipelineResult::decode(result) {
            Ok(PipelineResult::Executed {
                commands: 1,
                answers,
            }) => answers.collect(),
            other => panic!("{other:?}"),
        }
    }
}

/// Reads the next answer as the old version of the protocol has it.
pub(crate) fn reply<'a>(items: &mut impl Iterator<Item = Answer<'a>>) -> Reply {
    let many = |count: u32, items: &mut _| Reply::Array((0..count).map(|_| reply(items)).collect());
    match items.next().expect("the answer goes on") {
        Answer::Null => Reply::Null,
        Answer::NullArray => Reply::NullArray,
        Answer::Status(text) => Reply::Status(text.to_owned()),
        Answer::Error(text) => Reply::Error(text.to_owned()),
        Answer::Integer(number) => Reply::Integer(number),
        Answer::Decimal(digits) => Reply::Bulk(digits.into()),
        Answer::Double(number) => Reply::Bulk(format_double(number).into_bytes()),
        Answer::Boolean(flag) => Reply::Integer(flag.into()),
        Answer::Bulk(bytes) => Reply::Bulk(bytes.to_vec()),
        Answer::Verbatim(text) => Reply::Bulk(text.as_bytes().to_vec()),
        Answer::Array(count) | Answer::Set(count) | Answer::Table(count) => many(count, items),
        Answer::Row => many(2, items),
        Answer::Map(count) => many(2 * count, items),
        Answer::Pairs(count) => {
            let mut all = Vec::new();
            for _ in 0..count {
                assert_eq!(items.next(), Some(Answer::Pair));
                all.extend([reply(items), reply(items)]);
            }
            Reply::Array(all)
        }
        Answer::Pair => panic!("a pair outside of pairs"),
    }
}

/// Writes an answer as a line: `:1`, `+OK`, `-ERR ...`, `,1.5`, `nil`, `[a b]`, `{key value}`, `<a b>`
/// for sets, `[a=1.5]` for pairs.
pub(crate) fn line<'a>(items: &mut impl Iterator<Item = Answer<'a>>) -> String {
    fn many<'a>(count: u32, items: &mut impl Iterator<Item = Answer<'a>>) -> String {
        let items: Vec<String> = (0..count).map(|_| line(items)).collect();
        items.join(" ")
    }
    match items.next().expect("the answer goes on") {
        Answer::Null => "nil".to_owned(),
        Answer::NullArray => "nil[]".to_owned(),
        Answer::Status(text) => format!("+{text}"),
        Answer::Error(text) => format!("-{text}"),
        Answer::Integer(number) => format!(":{number}"),
        Answer::Decimal(digits) => format!(",{digits}"),
        Answer::Double(number) => format!(",{}", format_double(number)),
        Answer::Boolean(flag) => format!("#{flag}"),
        Answer::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Answer::Verbatim(text) => text.to_owned(),
        Answer::Array(count) | Answer::Pairs(count) | Answer::Table(count) => {
            format!("[{}]", many(count, items))
        }
        Answer::Set(count) => format!("<{}>", many(count, items)),
        Answer::Map(count) => format!("{{{}}}", many(2 * count, items)),
        Answer::Pair | Answer::Row => format!("{}={}", line(items), line(items)),
    }
}
