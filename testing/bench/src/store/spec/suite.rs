//! A file of Redis's benchmark specification, scaled down to one machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use serde_yaml_ng::Value;

use super::MEMTIER;

/// The defaults of `memtier_benchmark`.
const DEFAULT_KEYS: u64 = 10_000_000;
const DEFAULT_REQUESTS: u64 = 10_000;
const DEFAULT_THREADS: u64 = 4;
const DEFAULT_CLIENTS: u64 = 50;

const REQUESTS: [&str; 2] = ["-n", "--requests"];

/// The settings that only concern Redis's files.
const IGNORED_SETTINGS: [&str; 3] = ["save", "appendonly", "rdbcompression"];

/// The beginnings of the settings that tune Redis's encodings and statistics. Only the peer has them.
const PEER_SETTINGS: [&str; 5] = [
    "hash-max-",
    "list-max-",
    "zset-max-",
    "stream-node-max-",
    "latency-tracking",
];

#[derive(Debug, Deserialize)]
pub(super) struct Suite {
    dbconfig: Database,
    /// Suites with several kinds of clients have another key.
    clientconfig: Option<Tool>,
    #[serde(rename = "redis-topologies")]
    topologies: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Database {
    #[serde(default, rename = "configuration-parameters")]
    settings: BTreeMap<String, Value>,
    preload_tool: Option<Tool>,
    /// One line, or a list in which each command is a line or a list of words.
    #[serde(default)]
    init_commands: Value,
    init_lua: Option<String>,
    /// The address of an RDB file.
    dataset: Option<Value>,
}

#[derive(Debug, Deserialize)]
struct Tool {
    tool: String,
    arguments: String,
}

/// The arguments of `memtier_benchmark`.
struct Arguments(Vec<String>);

fn split(line: &str) -> Result<Vec<String>> {
    shlex::split(line).context("a line has an open quote")
}

fn word(value: &Value) -> Result<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        other => bail!("a command has the word {other:?}"),
    }
}

fn is_for_peer(setting: &str) -> bool {
    PEER_SETTINGS.iter().any(|start| setting.starts_with(start))
}

impl Arguments {
    /// A tool's arguments for at most so many keys. A number of requests falls with the number of keys.
    fn of(tool: &Tool, most_keys: u64) -> Result<Arguments> {
        ensure!(tool.tool == MEMTIER, "it needs {}", tool.tool);
        let words = split(&tool.arguments)?.into_iter().flat_map(|word| {
            match word.split_once('=').filter(|_| word.starts_with("--")) {
                Some((flag, value)) => vec![flag.to_owned(), value.to_owned()],
                None => vec![word],
            }
        });
        let mut arguments = Arguments(words.collect());
        let keys = arguments.number("--key-maximum");
        let (requests, clients) = (arguments.requests(), arguments.clients());
        // Without that flag, the requests bound the keys that a load writes.
        let used = keys.or(requests.map(|requests| DEFAULT_KEYS.min(requests * clients)));
        if keys.unwrap_or(DEFAULT_KEYS) > most_keys {
            arguments.set(&["--key-maximum"], Some(most_keys.to_string()));
        }
        let has_keys = keys.is_some()
            || tool.arguments.contains("__key__")
            || !tool.arguments.contains("--command");
        if let Some((requests, used)) =
            requests.zip(used.filter(|used| has_keys && *used > most_keys))
        {
            let scaled = requests.saturating_mul(most_keys).div_ceil(used);
            arguments.set(&REQUESTS, Some(scaled.to_string()));
        }
        Ok(arguments)
    }

    /// Each client's requests. `None`: the keys or a time decide.
    fn requests(&self) -> Option<u64> {
        match self.position(&REQUESTS) {
            Some(at) => self.0.get(at + 1)?.parse().ok(),
            None => (self.position(&["--test-time"]).is_none()).then_some(DEFAULT_REQUESTS),
        }
    }

    fn clients(&self) -> u64 {
        let number = |flags: [&str; 2]| flags.into_iter().find_map(|flag| self.number(flag));
        let threads = number(["-t", "--threads"]).unwrap_or(DEFAULT_THREADS);
        threads * number(["-c", "--clients"]).unwrap_or(DEFAULT_CLIENTS)
    }

    fn position(&self, flags: &[&str]) -> Option<usize> {
        self.0.iter().position(|word| flags.contains(&&**word))
    }

    fn number(&self, flag: &str) -> Option<u64> {
        self.0.get(self.position(&[flag])? + 1)?.parse().ok()
    }

    /// Removes these flags with their values, and gives the first one a new value.
    fn set(&mut self, flags: &[&str], value: Option<String>) {
        while let Some(at) = self.position(flags) {
            self.0.drain(at..self.0.len().min(at + 2));
        }
        self.0.extend(
            value
                .into_iter()
                .flat_map(|value| [flags[0].to_owned(), value]),
        );
    }
}

impl Suite {
    /// Fails, with the reason, for a suite that can't be compared here.
    pub(super) fn read(file: &Path) -> Result<Suite> {
        let suite: Suite = serde_yaml_ng::from_slice(&std::fs::read(file)?)?;
        let is_plain = |topology: &String| topology == "oss-standalone";
        ensure!(
            suite.topologies.iter().any(is_plain),
            "it measures a cluster or replication"
        );
        let mut settings = suite.dbconfig.settings.keys();
        let is_known = |name: &str| IGNORED_SETTINGS.contains(&name) || is_for_peer(name);
        if let Some(name) = settings.find(|name| !is_known(name)) {
            bail!("it sets {name}");
        }
        ensure!(suite.dbconfig.dataset.is_none(), "it downloads its data");
        Ok(suite)
    }

    /// The commands that give the peer its settings.
    pub(super) fn peer_commands(&self) -> Result<Vec<Vec<String>>> {
        let settings = self.dbconfig.settings.iter();
        let set = |(name, value): (&String, _)| {
            Ok(vec![
                "config".into(),
                "set".into(),
                name.clone(),
                word(value)?,
            ])
        };
        settings.filter(|it| is_for_peer(it.0)).map(set).collect()
    }

    /// The arguments that load its data, if a tool does that.
    pub(super) fn preload(&self, most_keys: u64) -> Result<Option<Vec<String>>> {
        let Some(tool) = &self.dbconfig.preload_tool else {
            return Ok(None);
        };
        let mut arguments = Arguments::of(tool, most_keys)?;
        // Only with that pattern do the clients share "allkeys". Otherwise each would write as many.
        if arguments.position(&["allkeys"]).is_some()
            && arguments.position(&["P:P"]).is_none()
            && arguments.clients() > 1
        {
            let keys = arguments.number("--key-maximum").unwrap_or(DEFAULT_KEYS);
            arguments.set(
                &REQUESTS,
                Some(keys.div_ceil(arguments.clients()).to_string()),
            );
        }
        if arguments.position(&["--pipeline"]).is_none() {
            arguments.set(&["--pipeline"], Some("50".into()));
        }
        Ok(Some(arguments.0))
    }

    /// The commands that follow the load.
    pub(super) fn first_commands(&self) -> Result<Vec<Vec<String>>> {
        let commands = match &self.dbconfig.init_commands {
            Value::Null => &[],
            Value::Sequence(commands) => &commands[..],
            line => std::slice::from_ref(line),
        };
        let commands = commands.iter().map(|command| match command {
            Value::Sequence(words) => words.iter().map(word).collect(),
            line => split(&word(line)?),
        });
        let script = self.dbconfig.init_lua.iter();
        let script = script.map(|text| Ok(["eval", text, "0"].map(str::to_owned).into()));
        commands.chain(script).collect()
    }

    /// The arguments of one round, on one thread.
    pub(super) fn run(&self, most_keys: u64, time: Duration) -> Result<Vec<String>> {
        let tool = self
            .clientconfig
            .as_ref()
            .context("it has several kinds of clients")?;
        let mut arguments = Arguments::of(tool, most_keys)?;
        arguments.set(&["-n", "--requests", "-x", "--run-count"], None);
        arguments.set(&["-t", "--threads"], Some("1".into()));
        arguments.set(&["--test-time"], Some(time.as_secs().to_string()));
        Ok(arguments.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
dbconfig:
  configuration-parameters: { save: '""', hash-max-listpack-entries: 9 }
  preload_tool: { tool: memtier_benchmark, arguments: '--key-maximum=1000 "-n" 500' }
  init_commands: ['SET "a b" 1', [INCRBY, n, 2]]
  resources: { requests: { memory: 0g } }
redis-topologies: [oss-standalone]
clientconfig: { tool: memtier_benchmark, arguments: '--command="GET k" -t 4 --test-time 120 --key-maximum 50' }
"#;

    fn read(text: &str) -> Result<Suite> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Suite::read(file.path())
    }

    #[test]
    fn a_suite_is_scaled_to_fewer_keys_one_thread_and_a_short_time() {
        let suite = read(TEXT).unwrap();
        assert_eq!(
            suite.preload(100).unwrap().unwrap().join(","),
            "--key-maximum,100,-n,50,--pipeline,50"
        );
        assert_eq!(
            suite.run(100, Duration::from_secs(2)).unwrap().join(","),
            "--command,GET k,--key-maximum,50,-t,1,--test-time,2"
        );
        assert_eq!(
            suite.first_commands().unwrap(),
            [["SET", "a b", "1"], ["INCRBY", "n", "2"]]
        );
        assert_eq!(
            suite.peer_commands().unwrap(),
            [["config", "set", "hash-max-listpack-entries", "9"]]
        );
    }

    #[test]
    fn a_load_that_relies_on_the_defaults_is_scaled_too() {
        for (given, scaled) in [
            ("-c 5 -t 2", "-c,5,-t,2,--key-maximum,100,-n,10"),
            ("-c 5 -t 2 -n allkeys", "-c,5,-t,2,--key-maximum,100,-n,10"),
            (
                "-n 900 --command PING",
                "-n,900,--command,PING,--key-maximum,100",
            ),
            ("--test-time 3", "--test-time,3,--key-maximum,100"),
        ] {
            let suite = read(&TEXT.replace(r#"--key-maximum=1000 "-n" 500"#, given)).unwrap();
            let arguments = suite.preload(100).unwrap().unwrap().join(",");
            assert_eq!(arguments, format!("{scaled},--pipeline,50"));
        }
    }

    #[test]
    fn a_single_first_command_needs_no_list() {
        let text = TEXT.replace(r#"['SET "a b" 1', [INCRBY, n, 2]]"#, "SET a 1");
        assert_eq!(
            read(&text).unwrap().first_commands().unwrap(),
            [["SET", "a", "1"]]
        );
    }

    #[test]
    fn a_suite_that_cannot_be_compared_is_refused_with_its_reason() {
        for (old, new, reason) in [
            ("save", "maxmemory", "it sets maxmemory"),
            ("oss-standalone", "oss-cluster-3-primaries", "a cluster"),
            ("resources", "dataset", "it downloads"),
        ] {
            let error = read(&TEXT.replace(old, new)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
