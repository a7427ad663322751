//! The server beside the newest Valkey. Several connections send both the same commands, and must get the same replies
//! and messages. `VALKEY_SEEDS=FROM..TO` chooses other seeds. A single seed that differs shows all its commands.

mod missing;
mod pair;
mod script;
mod value;

use std::collections::VecDeque;

use electrode_test_commands::Random;
use electrode_vr::SplitMix64;

use super::real_redis::Redis;
use pair::{CLIENTS, Pair};
use script::{Mode, Script};
use value::Value;

type Words = Vec<String>;

/// What one connection has sent, and what it waits for.
#[derive(Default)]
struct Session {
    /// The commands without a reply. Only a blocked client has one between two steps.
    waiting: VecDeque<Words>,
    /// The commands since MULTI.
    queued: Option<Vec<Words>>,
    channels: i64,
    is_resp3: bool,
    is_9_2: bool,
}

impl Session {
    fn mode(&self) -> Mode {
        match self.waiting.front() {
            Some(words) if words[0] == "xread" => Mode::Reading,
            Some(_) => Mode::Popping,
            None if self.queued.is_some() => Mode::InTransaction,
            None if self.channels > 0 && !self.is_resp3 => Mode::Subscribed,
            None => Mode::Free,
        }
    }

    /// Compares one reply, and follows its effect on the connection.
    fn on_reply(&mut self, ours: Value, theirs: Value) -> Result<(), String> {
        let words = self
            .waiting
            .pop_front()
            .ok_or("a reply without a command")?;
        let mut queued = Vec::new();
        match (&words[0][..], &theirs) {
            (_, Value::Line(line)) if line == "+QUEUED" => {
                self.queued.as_mut().unwrap().push(words.clone())
            }
            ("multi", Value::Line(line)) if line == "+OK" => self.queued = Some(Vec::new()),
            ("exec" | "discard", _) => queued = self.queued.take().unwrap_or_default(),
            ("reset", Value::Line(line)) if line == "+RESET" => {
                (self.queued, self.channels, self.is_resp3) = (None, 0, false)
            }
            ("hello", Value::List(kind, _)) => self.is_resp3 = *kind == '%',
            (name, Value::List(_, items)) if name.ends_with("subscribe") => {
                // Shard channels have their own count, so one of either kind is enough here.
                let count = items[2].integer();
                let bit = if name.starts_with("ss") || name.starts_with("sun") {
                    2
                } else {
                    1
                };
                self.channels = self.channels & !bit | if count > 0 { bit } else { 0 };
            }
            _ => {}
        }
        let [ours, mut theirs] = [ours, theirs].map(|reply| reply.comparable(&words, &queued));
        if !self.is_9_2 {
            theirs.lower_lags_to(&ours);
        }
        // A reader gets a new entry here even if another of its keys has changed its type.
        let has_read = words[0] == "xread"
            && !ours.items().is_empty()
            && theirs.text() == "WRONGTYPE"
            && words.contains(&"block".into());
        if ours != theirs && !has_read {
            return Err(format!("{words:?}\n here: {ours:?}\nthere: {theirs:?}"));
        }
        Ok(())
    }

    fn on_output(&mut self, [ours, theirs]: [Vec<Value>; 2]) -> Result<usize, String> {
        let [(our_messages, ours), (their_messages, theirs)] = [ours, theirs]
            .map(|output| output.into_iter().partition::<Vec<_>, _>(Value::is_message));
        if ours.len() != theirs.len() {
            return Err(format!(
                "{:?}\n here: {ours:?}\nthere: {theirs:?}",
                self.waiting
            ));
        }
        let count = ours.len() + our_messages.len();
        ours.into_iter()
            .zip(theirs)
            .try_for_each(|(ours, theirs)| self.on_reply(ours, theirs))?;
        if our_messages != their_messages {
            return Err(format!(
                "messages\n here: {our_messages:?}\nthere: {their_messages:?}"
            ));
        }
        Ok(count)
    }
}

/// Whether a known difference has just given the two stores other data, so that the seed can't go on.
fn have_parted(
    history: &[String],
    commands: &[Words],
    client: usize,
    outputs: &[[Vec<Value>; 2]],
) -> bool {
    let has_sent = |word| history.iter().any(|line| line.contains(word));
    let [ours, theirs] = &outputs[client];
    // Sums of floats are exact here.
    let is_rounded = has_sent("float") && theirs.iter().any(Value::has_rounding_error);
    // A swap aborts a transaction here also for a watched key that neither database has.
    let is_aborted = |all: &[Value]| {
        all.iter()
            .rfind(|it| !it.is_message())
            .is_some_and(Value::is_null)
    };
    let executes = commands.last().is_some_and(|it| it[0] == "exec");
    let aborts = has_sent("swapdb") && executes && is_aborted(ours) && !is_aborted(theirs);
    // Valkey wakes no client when a STORE or a MOVE overwrites its key.
    let overwrites = |words: &Words| {
        let has = |end| words.iter().any(|it| it.ends_with(end));
        has("store") || has("move") && has("replace")
    };
    let replies = |all: &[Value]| all.iter().filter(|it| !it.is_message()).count();
    let is_served_only_here = |[ours, theirs]: &[Vec<Value>; 2]| replies(ours) > replies(theirs);
    let may_wake = commands.iter().any(overwrites);
    // A blocked XREAD sees its keys' types after the whole pipeline here, so its error may come at a later change.
    let has_wrong_type = |all: &Vec<Value>| all.iter().any(|it| it.text().starts_with("WRONGTYPE"));
    let fails_on_one_side = |(other, [ours, theirs]): (usize, &[Vec<Value>; 2])| {
        other != client && has_wrong_type(ours) != has_wrong_type(theirs)
    };
    let fails_later = commands.len() > 1 && outputs.iter().enumerate().any(fails_on_one_side);
    is_rounded || aborts || fails_later || may_wake && outputs.iter().any(is_served_only_here)
}

/// Returns how many replies and messages were equal, or the difference and the `shown` commands before it.
fn compare(valkey: &mut Redis, seed: u64, shown: usize) -> Result<usize, String> {
    let is_9_2 = valkey.is_valkey_9_2();
    let mut script = Script::new(Random(SplitMix64(seed)), is_9_2);
    let mut pair = Pair::new(valkey, script.has_notifications());
    let mut sessions: [Session; CLIENTS] = std::array::from_fn(|_| Session {
        is_9_2,
        ..Session::default()
    });
    let (mut history, mut count) = (Vec::new(), 0);
    for _ in 0..250 {
        let (client, commands) = script.next_step(sessions.each_ref().map(Session::mode));
        history.extend(
            commands
                .iter()
                .map(|words| format!("{client}: {}", words.join(" "))),
        );
        sessions[client].waiting.extend(commands.iter().cloned());
        let outputs = pair.exchange(client, &commands);
        if have_parted(&history, &commands, client, &outputs) {
            break;
        }
        for (client, output) in outputs.into_iter().enumerate() {
            count += sessions[client].on_output(output).map_err(|difference| {
                let latest = history[history.len().saturating_sub(shown)..].join("\n");
                format!("seed {seed}, after\n{latest}\nclient {client} differs in {difference}")
            })?;
        }
    }
    Ok(count)
}

#[test]
fn connections_get_the_same_replies_and_messages() {
    let Some(mut valkey) = Redis::start_newest_valkey() else {
        return;
    };
    let seeds = std::env::var("VALKEY_SEEDS").map_or(0..electrode_testkit::cases(600), |seeds| {
        let (from, to) = seeds.split_once("..").expect("FROM..TO");
        from.parse().unwrap()..to.parse().unwrap()
    });
    let history = if seeds.start + 1 == seeds.end {
        usize::MAX
    } else {
        12
    };
    let (counts, failures): (Vec<_>, Vec<_>) = seeds
        .map(|seed| compare(&mut valkey, seed, history))
        .partition(Result::is_ok);
    let shown: Vec<String> = failures
        .iter()
        .take(40)
        .filter_map(|it| it.clone().err())
        .collect();
    assert!(
        failures.is_empty(),
        "{}\n{} seeds differ",
        shown.join("\n\n"),
        failures.len()
    );
    let count: usize = counts.iter().flatten().sum();
    println!("{count} replies and messages were equal");
    // A single seed may end early.
    assert!(count > 250 * (counts.len() - 1));
}

#[test]
fn a_dry_run_names_the_same_permission() {
    let Some(mut valkey) = Redis::start_newest_valkey() else {
        return;
    };
    let mut pair = Pair::new(&mut valkey, false);
    pair.add_user("web ~k* &c +mget +publish +config|get");
    let calls = "web mget k1 k2, web mget k x y, web set k 1, web publish c m, web publish d m, web config get a, \
        web config set a b, web auth x, web mget, web nothing, nobody get k";
    for call in calls.split(", ") {
        let words: Vec<_> = ["acl", "dryrun"]
            .into_iter()
            .chain(call.split(' '))
            .collect();
        let [ours, theirs] = pair.call(0, &words);
        assert_eq!(ours, theirs, "{call}");
    }
}
