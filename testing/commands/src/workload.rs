//! Calls of all commands, on values that grow and shrink to just below and above the store's thresholds.

use std::collections::BTreeMap;

use electrode_vr::SplitMix64;

use crate::{Random, all_shapes};

/// Numbers of elements: a node of a tree, the packed forms, Redis's encodings, a stream's node, a page
/// of SCAN, two levels of nodes, and the steps of an op.
const COUNTS: &[usize] = &[
    1, 8, 10, 20, 32, 32, 64, 64, 100, 128, 128, 512, 1024, 4096, 5461, 32_768,
];

/// Lengths of an element: an inline string, Redis's encodings, and a cell of a packed value.
const LENGTHS: &[usize] = &[3, 8, 22, 44, 64, 64, 255];

/// Bytes of a value: packed, a single page, a small list, a page, a reply after others, the replies of an
/// op, a part, a reply, and the entries of one XREAD.
const BYTES: &[usize] = &[
    2048,
    2048,
    4096,
    8 << 10,
    24 << 10,
    48 << 10,
    256 << 10,
    960 << 10,
    1020 << 10,
    1 << 20,
    3 << 20,
    16 << 20,
];

/// A source of calls.
#[derive(Debug)]
pub struct Workload {
    random: Random,
    shapes: Vec<&'static str>,
    /// The kinds of keys that it resizes.
    kinds: &'static [u8],
    /// About the most bytes of a value.
    most_bytes: usize,
    /// The number and the length of the elements that each key was last given.
    sizes: BTreeMap<String, (usize, usize)>,
}

fn element(number: usize, length: usize) -> String {
    let digits = number.to_string();
    "0".repeat(length.saturating_sub(digits.len())) + &digits
}

/// One of the thresholds up to `most`, or a neighbour.
fn near(random: &mut Random, thresholds: &[usize], most: usize) -> usize {
    let count = thresholds.iter().filter(|it| **it <= most).count().max(1);
    (thresholds[random.below(count)] + random.below(3))
        .saturating_sub(1)
        .max(1)
}

impl Workload {
    /// Most seeds stay with one kind of keys, so that commands meet the values that were resized.
    #[must_use]
    pub fn new(seed: u64, most_bytes: usize) -> Workload {
        const KINDS: &[u8] = b"shltzq";
        let mut random = Random(SplitMix64(seed));
        let at = random.below(KINDS.len() + 2);
        let kinds = KINDS.get(at..=at).unwrap_or(KINDS);
        let class = format!("${}", char::from(kinds[0]));
        let shapes = all_shapes()
            .filter(|shape| kinds.len() > 1 || shape.contains(&class) || shape.contains("$k"));
        Workload {
            random,
            shapes: shapes.collect(),
            kinds,
            most_bytes,
            sizes: BTreeMap::new(),
        }
    }

    /// The next calls: one of any command, or those that resize a value.
    pub fn calls(&mut self) -> Vec<Vec<String>> {
        match self.random.below(12) {
            0 => self.grow(),
            1 => vec![self.shrink()],
            _ => vec![self.call()],
        }
    }

    /// A call of any command, now and then with a mistake.
    pub fn call(&mut self) -> Vec<String> {
        let shape = self.shapes[self.random.below(self.shapes.len())];
        let mut words = self.call_of(shape);
        if self.random.below(30) == 0 {
            self.random.spoil(&mut words);
        }
        words
    }

    /// A call of this shape.
    pub fn call_of(&mut self, shape: &str) -> Vec<String> {
        let (sizes, most) = (&self.sizes, self.most_bytes);
        let mut word = |random: &mut Random, class| match class {
            b'C' if random.below(2) == 0 => "0".to_owned(),
            b'C' => (random.0.next() >> 16).to_string(),
            b'R' => (1 + random.below(40)).to_string(),
            b'N' if random.below(6) == 0 => format!("-{}", near(random, COUNTS, most / 8)),
            b'N' => near(random, COUNTS, most / 8).to_string(),
            b'n' if random.below(6) == 0 => near(random, COUNTS, most / 8).to_string(),
            b'v' if random.below(4) == 0 => element(7, near(random, LENGTHS, most)),
            b'v' if random.below(30) == 0 => element(7, near(random, BYTES, most / 3)),
            b'm' | b'x' if random.below(2) == 0 && !sizes.is_empty() => {
                let (count, length) = sizes
                    .values()
                    .nth(random.below(sizes.len()))
                    .expect("it is below");
                let sign = if class == b'x' { "[" } else { "" };
                sign.to_owned() + &element(random.below(count + 1), *length)
            }
            b'm' if random.below(8) == 0 => element(7, near(random, LENGTHS, most)),
            class => random.word(class),
        };
        self.random.command_with(&[shape], &mut word)
    }

    /// Gives a key so many elements, or so many bytes, that it is near a threshold.
    fn grow(&mut self) -> Vec<Vec<String>> {
        let (random, most) = (&mut self.random, self.most_bytes);
        let kind = self.kinds[random.below(self.kinds.len())];
        let key = format!("{}{}", char::from(kind), random.below(3));
        let count = near(random, COUNTS, most / 32);
        let length = match random.below(2) {
            0 => near(random, LENGTHS, most / count),
            // An element has up to 12 more bytes in a snapshot.
            _ => (near(random, BYTES, most) / count).saturating_sub(random.below(13)),
        };
        let line = |words: &[&str]| words.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        let with = |name, before: &dyn Fn(usize) -> Option<String>, after: Option<&str>| {
            let rows = (0..count).flat_map(|at| {
                let row = [
                    before(at),
                    Some(element(at, length)),
                    after.map(str::to_owned),
                ];
                row.into_iter().flatten()
            });
            vec![line(&[name, &key]).into_iter().chain(rows).collect()]
        };
        let mut calls = match kind {
            b's' => vec![line(&["set", &key, &element(7, count * length)])],
            b'h' => with("hset", &|_| None, Some("1")),
            b'l' => with("rpush", &|_| None, None),
            b't' => with("sadd", &|_| None, None),
            b'z' => {
                let scores = [1, 7, count][random.below(3)];
                with("zadd", &|at| Some((at * 5 % scores).to_string()), None)
            }
            _ => {
                let group = line(&["xgroup", "create", &key, "g1", "0", "mkstream"]);
                let entries = (0..count.min(6000))
                    .map(|at| line(&["xadd", &key, "*", "f", &element(at, length)]));
                [group].into_iter().chain(entries).collect()
            }
        };
        if kind == b'h' && random.below(2) == 0 {
            // Often more fields expire at once than an op removes.
            let fields = count - random.below(2).min(count - 1);
            let ms = (1 + random.below(60)).to_string();
            let front = line(&["hpexpire", &key, &ms, "fields", &fields.to_string()]);
            calls.push(
                front
                    .into_iter()
                    .chain((0..fields).map(|at| element(at, length)))
                    .collect(),
            );
        }
        if random.below(3) > 0 {
            calls.insert(0, line(&["del", &key]));
        }
        self.sizes.insert(key, (count, length));
        calls
    }

    /// Removes elements that a key was given, until their number is near a threshold.
    fn shrink(&mut self) -> Vec<String> {
        let at = self.random.below(self.sizes.len() + 1);
        let Some((key, (count, length))) = self.sizes.iter_mut().nth(at) else {
            return self.call();
        };
        let left = near(&mut self.random, COUNTS, *count / 2).min(*count - 1);
        let gone = (left..*count).map(|at| element(at, *length));
        let (name, arguments): (_, Vec<String>) = match key.as_bytes()[0] {
            b'h' => ("hdel", gone.collect()),
            b't' => ("srem", gone.collect()),
            b'z' => ("zrem", gone.collect()),
            b'l' => ("ltrim", vec![(*count - left).to_string(), "-1".into()]),
            b'q' => ("xtrim", vec!["maxlen".into(), left.to_string()]),
            _ => ("set", vec![element(7, left * *length)]),
        };
        *count = left.max(1);
        [name.to_owned(), key.clone()]
            .into_iter()
            .chain(arguments)
            .collect()
    }
}
