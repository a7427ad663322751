//! The history of a key that counts, and whether it is linearizable.

/// A call that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub(super) invoked: u64,
    pub(super) returned: u64,
    pub(super) increments: bool,
    pub(super) value: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counter {
    pub(super) seen: Vec<Seen>,
    /// When increments were invoked that have no reply.
    pub(super) unknown: Vec<u64>,
}

impl Counter {
    /// The values give the only possible order. It has to agree with real time, and each value needs an increment
    /// of its own that was invoked before anybody saw the value.
    pub(super) fn check(&mut self) -> Result<(), String> {
        self.seen
            .sort_by_key(|it| (it.value, !it.increments, it.invoked));
        self.unknown.sort_unstable();
        let (mut value, mut unknown) = (0, self.unknown.iter());
        for (at, call) in self.seen.iter().enumerate() {
            let first = self.seen[at..].iter().min_by_key(|it| it.returned).unwrap();
            if first.returned < call.invoked {
                return Err(format!("{call:?} began after {first:?}"));
            }
            let missing = (call.value - u64::from(call.increments)).checked_sub(value);
            let missing = missing.ok_or_else(|| format!("{call:?} repeats a value"))?;
            if !(0..missing).all(|_| unknown.next().is_some_and(|it| *it <= first.returned)) {
                return Err(format!("no increment explains {call:?}"));
            }
            value = call.value;
        }
        Ok(())
    }
}

#[cfg(not(electrode_mutations))]
#[test]
fn a_lost_a_stale_and_an_invented_increment_are_noticed() {
    let verdict = |calls: &[(u64, bool, u64)], unknown: &[u64]| {
        let seen = calls.iter().map(|&(invoked, increments, value)| Seen {
            invoked,
            returned: invoked + 5,
            increments,
            value,
        });
        Counter {
            seen: seen.collect(),
            unknown: unknown.to_vec(),
        }
        .check()
    };
    assert_eq!(
        verdict(&[(0, true, 1), (2, false, 0), (10, true, 3)], &[12]),
        Ok(())
    );
    assert!(verdict(&[(0, true, 1), (1, true, 1)], &[]).is_err());
    assert!(verdict(&[(0, true, 1), (10, false, 0)], &[]).is_err());
    assert!(verdict(&[(0, true, 1), (10, true, 3)], &[16]).is_err());
}
