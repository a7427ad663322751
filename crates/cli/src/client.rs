//! `electrode client`: sends requests to a group.

mod answer;
mod question;

use std::io::Read;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use electrode::store::{Store, StoreError};
use electrode::{Client as Session, Config, RequestError};
use electrode_store::cluster::SlotMap;
use electrode_store::{KvOp, KvResult};

use crate::arguments::{Time, USAGE, config_path};
use crate::connect::{connect, key_for};
use answer::Answer;
pub(crate) use answer::{Printer, merge};
use question::Question;

/// Read and write keys of a group that runs the key-value store.
#[derive(ArgsInfo, FromArgs, Debug)]
#[argh(
    subcommand,
    name = "client",
    example = "{command_name} put KEY VALUE\n{command_name} get KEY\n{command_name} delete KEY\n\
               {command_name} append KEY VALUE\n{command_name} cas KEY OLD NEW\n\
               {command_name} cas --absent KEY NEW\n\
               {command_name} take SEQUENCE COUNT\n{command_name} scan PREFIX\n{command_name} count PREFIX",
    note = "A key or value of - is read from standard input. scan quotes keys and values that have control characters; get writes the exact bytes to a pipe or file.",
    error_code(1, "not found, or the compare failed"),
    error_code(2, "the command line or the configuration is wrong"),
    error_code(3, "the group is unavailable, or a read timed out"),
    error_code(4, "a write timed out: its outcome is unknown")
)]
pub(crate) struct Client {
    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt)
    #[argh(option)]
    config: Option<PathBuf>,

    /// file with this client's name and key, if the group requires one (default:
    /// $ELECTRODE_CLIENT_KEY_FILE, then with `encrypt` the file group-key beside the configuration)
    #[argh(option)]
    client_key_file: Option<PathBuf>,

    /// how long to try, in seconds or as 200ms (default: 5)
    #[argh(option, default = "Time(Duration::from_secs(5))")]
    timeout: Time,

    /// print JSON
    #[argh(switch)]
    json: bool,

    /// keys and values are given and printed in hexadecimal
    #[argh(switch)]
    hex: bool,

    /// cas: succeed only if the key doesn't exist
    #[argh(switch)]
    absent: bool,

    /// scan: stop after this many entries (default: all)
    #[argh(option)]
    limit: Option<u64>,

    /// the operation and its arguments; see the examples
    #[argh(positional)]
    words: Vec<String>,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("{0}")]
    Usage(String),

    #[error("{0}")]
    Request(RequestError),
    #[error("{0}")]
    Application(String),
}

impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Problem {
        match error {
            RequestError::NotRead => Problem::Application(StoreError::NotAStore.to_string()),
            RequestError::Forbidden => Problem::Usage(error.to_string()),
            error => Problem::Request(error),
        }
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Problem {
        match error {
            StoreError::Request(error) => error.into(),
            error => Problem::Application(error.to_string()),
        }
    }
}

pub(crate) fn run(arguments: Client) -> ExitCode {
    let printer = Printer {
        json: arguments.json,
        hex: arguments.hex,
    };
    let question = Question::read(
        &arguments.words,
        arguments.absent,
        arguments.hex,
        standard_input,
    );
    let writes = question.as_ref().is_ok_and(Question::writes);
    let question = question.map_err(Problem::Usage);
    let problem = match question.and_then(|question| ask(&arguments, &question, &printer)) {
        Ok(code) => return code,
        Err(problem) => problem,
    };
    let unknown = writes && matches!(&problem, Problem::Request(error) if error.outcome_unknown());
    let mut words = match &problem {
        // A read changes nothing, so its outcome is never unknown.
        Problem::Request(RequestError::DeadlineUnknown { waited_ms }) if !writes => {
            format!("no reply within {waited_ms} ms")
        }
        problem => problem.to_string(),
    };
    // A replica ignores what it can't decrypt.
    let is_silent = matches!(
        problem,
        Problem::Request(
            RequestError::DeadlineUnknown { .. }
                | RequestError::NotSent { .. }
                | RequestError::Unavailable { .. }
        )
    );
    if is_silent && let Ok(config) = Config::load(config_path(arguments.config.clone())) {
        let resolver = electrode_config::Resolver::new(&config).ok();
        if let Some(failure) = resolver.as_ref().and_then(|it| it.failures().first()) {
            words += &format!(". {failure}: {}", crate::member::NAME_REMEDY);
        } else if config.encrypt {
            words += ". Is the group running, with this key?";
        }
    }
    printer.problem(&words, unknown);
    ExitCode::from(match problem {
        Problem::Usage(_) | Problem::Request(RequestError::TooLarge { .. }) => USAGE,
        Problem::Request(_) if unknown => 4,
        Problem::Request(_) | Problem::Application(_) => 3,
    })
}

/// Sends the question, and prints the reply.
fn ask(arguments: &Client, question: &Question, printer: &Printer) -> Result<ExitCode, Problem> {
    let misconfigured = |error: anyhow::Error| Problem::Usage(format!("{error:#}"));
    let client = connect(
        arguments.config.as_ref(),
        arguments.client_key_file.as_ref(),
    );
    let client = client
        .map_err(misconfigured)?
        .with_deadline(arguments.timeout.0);
    let covers_all = match question {
        Question::One(op) => matches!(op.of_store(), KvOp::Count { .. }),
        other => matches!(other, Question::Scan(_)),
    };
    let shards = match covers_all {
        true => shards(arguments, &client).map_err(misconfigured)?,
        false => Vec::new(),
    };
    let before = maps(&shards);
    // A key that has moved meanwhile would be missing, or be there twice.
    let confirm = || match before
        .iter()
        .chain(&maps(&shards))
        .all(|map| Some(map) == before.first())
    {
        true => Ok(()),
        false => Err(Problem::Application(
            "slots are moving: repeat the command when that has ended".into(),
        )),
    };
    let store = Store::new(client);
    smol::block_on(async {
        match question {
            Question::One(op) if covers_all => {
                let sum = count(&shards, &op.of_store().encode()).await?;
                confirm().map(|()| printer.answer(&sum))
            }
            Question::One(op) => {
                let op = op.of_store();
                let only_reads = !question.writes();
                let result = store.execute(op.key(), &op.encode(), only_reads).await?;
                Ok(printer.answer(&Answer::read(&result).map_err(Problem::Application)?))
            }
            Question::Take(sequence, count) => {
                let taken = store.take(&sequence[..], *count).await?;
                Ok(printer.answer(&Answer::Taken(*taken.start(), *taken.end())))
            }
            Question::Scan(prefix) => {
                let limit = arguments.limit.unwrap_or(u64::MAX);
                let (mut entries, mut more) = (Vec::new(), false);
                for shard in &shards {
                    more |= scan(shard, prefix, limit, &mut entries).await?;
                }
                entries.sort();
                more |= entries.len() as u64 > limit;
                entries.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
                confirm().map(|()| printer.entries(&entries, more))
            }
        }
    })
}

/// A session with each shard that the cluster lists, or else the one with the configuration's group.
fn shards(arguments: &Client, own: &Session) -> anyhow::Result<Vec<Session>> {
    let listed = smol::block_on(Store::new(own.clone()).whole_config());
    let Some((config, named)) = listed.filter(|(_, named)| !named.is_empty()) else {
        return Ok(vec![own.clone()]);
    };
    let key = key_for(&config, arguments.client_key_file.as_ref())?;
    let groups = named.into_iter().filter_map(|shard| config.of_shard(shard));
    groups
        .map(|group| {
            Ok(crate::cluster::client(&group, key.as_ref())?.with_deadline(arguments.timeout.0))
        })
        .collect()
}

/// The slot maps of several shards. A key with a prefix may not read them.
fn maps(shards: &[Session]) -> Vec<SlotMap> {
    let map = |shard| Some(crate::cluster::fetch_report(shard).ok()??.report.map);
    shards
        .iter()
        .filter(|_| shards.len() > 1)
        .filter_map(map)
        .collect()
}

/// The sum of the shards' counts.
async fn count(shards: &[Session], op: &[u8]) -> Result<Answer, Problem> {
    let mut sum = 0;
    for shard in shards {
        let result = shard.read(op).await?;
        match Answer::read(&result).map_err(Problem::Application)? {
            Answer::Count(count) => sum += count,
            other => return Ok(other),
        }
    }
    Ok(Answer::Count(sum))
}

/// Scans page by page, because the size of an answer is limited. Each page is a separate request. Returns whether there are more entries.
async fn scan(
    client: &Session,
    prefix: &[u8],
    limit: u64,
    entries: &mut Vec<(Vec<u8>, Option<Vec<u8>>)>,
) -> Result<bool, Problem> {
    let mut after: Option<Vec<u8>> = None;
    let mut left = limit;
    loop {
        let page = u32::try_from(left).unwrap_or(u32::MAX);
        let op = KvOp::Scan {
            prefix,
            after: after.as_deref(),
            limit: page,
        };
        let result = client.read(op.encode()).await?;
        let Ok(KvResult::Entries {
            entries: found,
            more,
        }) = KvResult::decode(&result)
        else {
            return Err(StoreError::NotAStore.into());
        };
        left -= found.len() as u64;
        let last = found.last().map(|(key, _)| key.to_vec());
        entries.extend(
            found
                .iter()
                .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))),
        );
        // Without progress, the same page would be requested for ever.
        if !more || left == 0 || last.is_none() {
            return Ok(more);
        }
        after = last;
    }
}

fn standard_input() -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    // Reads one byte more than the longest value, so that a longer value is refused instead of cut.
    let most = electrode_store::kv::MAX_VALUE_BYTES as u64 + 1;
    let read = std::io::stdin().lock().take(most).read_to_end(&mut bytes);
    read.map(|_| bytes)
        .map_err(|error| format!("standard input: {error}"))
}
