//! INCREX: an increment with bounds, a condition and a TTL.

use std::fmt::Display;

use super::expiry::{Span, time};
use super::numbers::{Decimal, integer};
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::keyspace::Keyspace;
use crate::data::value::Text;

family! { String:
    "increx" -2 Write(increx) [DENYOOM FAST] (1 1 1) "9.2.0" "Adds to a number, perhaps within bounds, and sets when the key expires."
        .since_level(level::SAFE_DEFAULTS).event("incrby");
}

/// Sums of numbers below this are exact, as those of INCRBYFLOAT.
const EXACT_BELOW: f64 = 1e20;

#[derive(Default)]
struct Options<'a> {
    /// Add only if the key exists, or only if it doesn't.
    if_exists: Option<bool>,
    /// The kind of a new TTL, and the place of its word.
    expires: Option<(Span, usize)>,
    persists: bool,
    /// ENX: a key that has a TTL keeps it.
    keeps_ttl: bool,
    by: Option<&'a [u8]>,
    is_float: bool,
    lowest: Option<&'a [u8]>,
    highest: Option<&'a [u8]>,
    saturates: bool,
}

impl<'a> Options<'a> {
    fn read(call: &Call<'a>) -> Done<Options<'a>> {
        use std::mem::replace;
        let (mut options, mut words) = (Options::default(), call.words.iter().enumerate().skip(2));
        while let Some((at, word)) = words.next() {
            let mut value = || words.next().map(|it| *it.1).ok_or(Failure::SYNTAX);
            let is_repeated = match &word.to_ascii_lowercase()[..] {
                name @ (b"nx" | b"xx") => options.if_exists.replace(name == b"xx").is_some(),
                name @ (b"byint" | b"byfloat") => {
                    options.is_float = name == b"byfloat";
                    options.by.replace(value()?).is_some()
                }
                b"lbound" => options.lowest.replace(value()?).is_some(),
                b"ubound" => options.highest.replace(value()?).is_some(),
                b"saturate" => replace(&mut options.saturates, true),
                b"persist" => replace(&mut options.persists, true),
                b"enx" => replace(&mut options.keeps_ttl, true),
                _ => {
                    let span = value().ok().and(Span::option(call, at));
                    let span = span.ok_or(Failure::SYNTAX)?;
                    options.expires.replace((span, at + 1)).is_some()
                }
            };
            if is_repeated || options.persists && (options.keeps_ttl || options.expires.is_some()) {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(options)
    }
}

/// What INCREX computes with.
trait Number: Copy + PartialOrd + Display {
    const ZERO: Self;
    const RANGE: [Self; 2];
    const KIND: &str = "a valid float";

    fn parse(call: &Call<'_>, word: &[u8]) -> Option<Self>;
    /// `None`: the result is out of range.
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;

    fn answer(self, call: &mut Call<'_>) -> Done {
        call.answer(Answer::Decimal(&self.to_string()))
    }
}

impl Number for i64 {
    const ZERO: i64 = 0;
    const RANGE: [i64; 2] = [i64::MIN, i64::MAX];
    const KIND: &str = "an integer or out of range";

    fn parse(_: &Call<'_>, word: &[u8]) -> Option<i64> {
        integer(word)
    }

    fn plus(self, other: i64) -> Option<i64> {
        self.checked_add(other)
    }

    fn minus(self, other: i64) -> Option<i64> {
        self.checked_sub(other)
    }

    fn answer(self, call: &mut Call<'_>) -> Done {
        call.integer(self)
    }
}

impl Number for f64 {
    const ZERO: f64 = 0.0;
    const RANGE: [f64; 2] = [f64::MIN, f64::MAX];

    fn parse(call: &Call<'_>, word: &[u8]) -> Option<f64> {
        call.float(word)
    }

    fn plus(self, other: f64) -> Option<f64> {
        Some(self + other).filter(|sum| sum.is_finite())
    }

    fn minus(self, other: f64) -> Option<f64> {
        self.plus(-other)
    }
}

impl Number for Decimal {
    const ZERO: Decimal = Decimal::ZERO;
    const RANGE: [Decimal; 2] = Decimal::RANGE;

    fn parse(_: &Call<'_>, word: &[u8]) -> Option<Decimal> {
        Decimal::read(word)
    }

    fn plus(self, other: Decimal) -> Option<Decimal> {
        Decimal::plus(self, other)
    }

    fn minus(self, other: Decimal) -> Option<Decimal> {
        Decimal::minus(self, other)
    }
}

fn increx(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let mut options = Options::read(call)?;
    if !options.is_float {
        return increment::<i64>(space, call, &options);
    }
    space.events.begin_event("incrbyfloat", false);
    (options.lowest).take_if(|word| call.float(word) == Some(f64::NEG_INFINITY));
    (options.highest).take_if(|word| call.float(word) == Some(f64::INFINITY));
    let stored = match space.text(call.words[1]) {
        Ok(Some(Text::Whole(bytes))) => Some(bytes),
        _ => None,
    };
    let is_exact = |word: &[u8]| {
        Decimal::read(word).is_some() && call.float(word).is_some_and(|it| it.abs() < EXACT_BELOW)
    };
    let words = [stored, options.by, options.lowest, options.highest];
    let are_exact = words.into_iter().flatten().all(is_exact);
    match are_exact {
        true => increment::<Decimal>(space, call, &options),
        false => increment::<f64>(space, call, &options),
    }
}

fn increment<N: Number>(space: &mut Keyspace, call: &mut Call<'_>, options: &Options<'_>) -> Done {
    let key = call.words[1];
    let invalid = |name| Failure::Error(format!("ERR {name} is not {}", N::KIND).into());
    let parse = |name, word| N::parse(call, word).ok_or_else(|| invalid(name));
    let finite = |name, number: N| {
        let infinite = || Failure::Error(format!("ERR {name} cannot be Infinity").into());
        number.plus(N::ZERO).ok_or_else(infinite)
    };
    let by = parse("Increment", options.by.unwrap_or(b"1"))?;
    let by = finite("BYFLOAT increment", by)?;
    let lowest = (options.lowest).map_or(Ok(N::RANGE[0]), |word| parse("LBOUND", word))?;
    let highest = (options.highest).map_or(Ok(N::RANGE[1]), |word| parse("UBOUND", word))?;
    if lowest > highest {
        return Err(Failure::error("ERR LBOUND can't be greater than UBOUND"));
    }
    if options.keeps_ttl && options.expires.is_none() {
        return Err(Failure::error("ERR ENX flag requires an expiration"));
    }
    let deadline = (options.expires).map(|(span, at)| time(call, span, at, space.clocks()));
    let deadline = deadline.transpose()?;
    let old = match space.text(key)? {
        None => N::ZERO,
        Some(Text::Whole(bytes)) => finite("value", parse("value", bytes)?)?,
        Some(Text::Chunked(_)) => return Err(invalid("value")),
    };
    let old_deadline = space.entry(key).map(|entry| entry.expires);
    let new = match old.plus(by) {
        _ if options.if_exists == Some(old_deadline.is_none()) => None,
        Some(sum) if (lowest..=highest).contains(&sum) => Some(sum),
        _ if !options.saturates => None,
        sum if sum.map_or(by > N::ZERO, |sum| sum > highest) => Some(highest),
        _ => Some(lowest),
    };
    let applied = new.map_or(Some(N::ZERO), |new| new.minus(old));
    let applied = applied.ok_or(Failure::error("ERR applied increment would overflow"))?;
    let number = new.unwrap_or(old);
    call.answer(Answer::Array(2))?;
    number.answer(call)?;
    applied.answer(call)?;
    if new.is_some() {
        let old_deadline = old_deadline.unwrap_or(0);
        let deadline = deadline.filter(|_| !options.keeps_ttl || old_deadline == 0);
        let deadline = deadline.or((options.persists && old_deadline != 0).then_some(0));
        store(space, key, &number.to_string(), deadline, old_deadline);
    }
    Ok(())
}

/// A new `deadline` of 0 removes the TTL, and one in the past removes the key.
fn store(space: &mut Keyspace, key: &[u8], number: &str, deadline: Option<u64>, old_deadline: u64) {
    let now = space.clocks();
    if deadline.is_some_and(|at| at != 0 && now.left(at) == 0 && !now.is_importing) {
        if space.quietly(|space| space.remove(key)) {
            space.notify(Some("expired"), key);
        }
        return;
    }
    space.put_string(key, number.as_bytes(), deadline.unwrap_or(old_deadline));
    if let Some(deadline) = deadline {
        space.notify(Some(if deadline == 0 { "persist" } else { "expire" }), key);
    }
}
