//! A reply or a message, without what may differ between two right servers.

use super::Words;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    /// A value of one line, with the byte of its type.
    Line(String),
    Text(String),
    /// An array, a set, a map or a push, by the byte of its type.
    List(char, Vec<Value>),
}

/// The commands whose reply has no order, and the number of items that belong together.
const UNORDERED: &[(&str, usize)] = &[
    ("hgetall", 2),
    ("hkeys", 1),
    ("hvals", 1),
    ("keys", 1),
    ("sdiff", 1),
    ("sinter", 1),
    ("smembers", 1),
    ("sunion", 1),
    ("geosearch", 1),
];

/// The fields of XINFO that are estimates, or depend on the time.
const VARYING: &[&str] = &["radix-tree-keys", "radix-tree-nodes", "idle", "inactive"];

impl Value {
    /// All values in a connection's output.
    pub(super) fn parse_all(mut bytes: &[u8]) -> Vec<Value> {
        std::iter::from_fn(|| (!bytes.is_empty()).then(|| Value::parse(&mut bytes))).collect()
    }

    fn parse(bytes: &mut &[u8]) -> Value {
        let end = bytes
            .windows(2)
            .position(|pair| pair == b"\r\n")
            .expect("a whole line");
        let line = bytes[..end].escape_ascii().to_string();
        *bytes = &bytes[end + 2..];
        let kind = line.chars().next().unwrap();
        match (kind, line[1..].parse::<usize>()) {
            ('$' | '=', Ok(length)) => {
                // A HyperLogLog's header has a cached count, which a read doesn't update here.
                let is_counter = length >= 16 && bytes.starts_with(b"HYLL");
                let text = bytes[16 * usize::from(is_counter)..length]
                    .escape_ascii()
                    .to_string();
                *bytes = &bytes[length + 2..];
                // A deadline in the past is a deletion here, as in Redis.
                Value::Text(text.replace("__:expired", "__:del"))
            }
            ('*' | '~' | '>' | '%', Ok(count)) => {
                let count = if kind == '%' { 2 * count } else { count };
                Value::List(kind, (0..count).map(|_| Value::parse(bytes)).collect())
            }
            _ => Value::Line(line),
        }
    }

    pub(super) fn items(&self) -> &[Value] {
        match self {
            Value::List(_, items) => items,
            _ => &[],
        }
    }

    pub(super) fn text(&self) -> &str {
        match self {
            Value::Line(line) => &line[1..],
            Value::Text(text) => text,
            Value::List(..) => "",
        }
    }

    pub(super) fn integer(&self) -> i64 {
        self.text().parse().unwrap()
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Value::Line(line) if ["_", "*-1"].contains(&&line[..]))
    }

    /// Whether it has a sum with all 17 decimal places, such as 302.51200000000000001.
    pub(super) fn has_rounding_error(&self) -> bool {
        let places = self.text().split_once('.').map_or("", |it| it.1);
        places.len() == 17 && (places.contains("00000000") || places.contains("99999999"))
            || self.items().iter().any(Value::has_rounding_error)
    }

    /// Valkey 9.1 counts trimmed entries in a group's lag, until the group reads again.
    pub(super) fn lower_lags_to(&mut self, ours: &Value) {
        let Value::List(_, items) = self else { return };
        let mut is_lag = false;
        for (theirs, ours) in items.iter_mut().zip(ours.items()) {
            let lags = [&*theirs, ours].map(|it| it.text().parse::<u64>());
            if is_lag && matches!(lags, [Ok(theirs), Ok(ours)] if ours < theirs) {
                *theirs = ours.clone();
            }
            theirs.lower_lags_to(ours);
            is_lag = ours.text() == "lag";
        }
    }

    /// Whether it is a published message. No stored value has these names.
    pub(super) fn is_message(&self) -> bool {
        let first = self.items().first().map(Value::text);
        matches!(first, Some("message" | "pmessage" | "smessage"))
    }

    /// The reply to `words`. Those of EXEC are to the `queued` commands.
    pub(super) fn comparable(self, words: &[String], queued: &[Words]) -> Value {
        let name = &words[0][..];
        let (kind, mut items) = match self {
            // The texts differ between releases.
            Value::Line(line) if line.starts_with('-') => {
                return Value::Line(line.split(' ').next().unwrap().into());
            }
            Value::List(..) if name == "eval" && words[1].contains("unpack") => {
                let mut reply = self.comparable(&words[3..], &[]);
                // A script's table has no order.
                if let Value::List(_, pairs) = &mut reply
                    && words[1].contains("setresp")
                    && ["xread", "xreadgroup", "lcs"].contains(&&words[3][..])
                {
                    pairs.as_chunks_mut::<2>().0.sort();
                }
                return reply;
            }
            Value::List(kind, items) => (kind, items),
            value => return value,
        };
        match name {
            "exec" => {
                let replies = items.into_iter().zip(queued);
                items = replies
                    .map(|(reply, words)| reply.comparable(words, &[]))
                    .collect();
            }
            "hello" => items.clear(),
            "zunion" | "zinter" => items.iter_mut().for_each(drop_sign_of_zero),
            "xinfo" => hide_fields(&mut items),
            // Each pending entry has its idle time.
            "xpending" if words.len() > 3 => items.iter_mut().for_each(|entry| {
                if let Value::List(_, fields) = entry {
                    fields.remove(2);
                }
            }),
            "pubsub" if words[1].ends_with("channels") => items.sort(),
            "scan" | "sscan" | "hscan" | "zscan" => {
                if let [_, Value::List(_, found)] = &mut items[..] {
                    found.sort();
                }
            }
            _ => {}
        }
        if let Some((_, group)) = UNORDERED.iter().find(|(command, _)| *command == name) {
            let mut groups: Vec<&[Value]> = items.chunks(*group).collect();
            groups.sort();
            items = groups.concat();
        }
        Value::List(kind, items)
    }
}

/// Also sorts the fields, because a script's table has no order.
fn hide_fields(items: &mut [Value]) {
    let mut is_hidden = false;
    for item in &mut *items {
        let hides_next = VARYING.contains(&item.text());
        match item {
            _ if is_hidden => *item = Value::Line("hidden".into()),
            Value::List(_, inner) => hide_fields(inner),
            _ => {}
        }
        is_hidden = hides_next;
    }
    items.as_chunks_mut::<2>().0.sort();
}

/// Valkey keeps the sign of a score of zero only until it stores the score.
fn drop_sign_of_zero(item: &mut Value) {
    match item {
        Value::List(_, inner) => inner.iter_mut().for_each(drop_sign_of_zero),
        Value::Line(text) | Value::Text(text) if text.trim_start_matches(',') == "-0" => {
            text.retain(|it| it != '-')
        }
        _ => {}
    }
}
