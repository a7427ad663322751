//! Reads at a backup that holds a lease (docs/internals/reads.md).

use electrode_vr::message::{Hello, ReadIndex};
use electrode_vr::{Config, Effect, Message, Nonce, OpNumber, RequestNumber, Terms};

use crate::support::*;

const READ: u64 = RequestNumber::NEARBY;

fn holder() -> Bench {
    let mut config = config(3, 1);
    (
        config.timing.lease,
        config.lease_reads,
        config.backup_leases,
    ) = (100 * MS, true, true);
    let terms = Terms::of(&config.limits, &config.timing);
    let mut backup = Bench::normal(Config {
        terms: Some(terms.clone()),
        ..config
    });
    let (nonce, group) = (Nonce(1), GROUP);
    backup.hear(
        0,
        Hello {
            nonce,
            group,
            terms,
        }
        .into(),
    );
    backup.hear(0, commit(0, 0));
    backup.request(7, READ, "?");
    let asked = backup.flush().into_iter().find_map(|effect| match effect {
        Effect::Send {
            message: Message::GetReadIndex(asked),
            ..
        } => Some(asked),
        _ => None,
    });
    let asked = asked.unwrap();
    let grant = ReadIndex {
        view: asked.view,
        nonce: asked.nonce,
        sent: asked.sent,
        commit: Some(OpNumber(0)),
        elapsed: 0,
        lease: 40 * MS,
    };
    backup.hear(0, Message::ReadIndex(grant));
    backup.flush();
    backup
}

/// The replies after a message of the primary.
fn replies(backup: &mut Bench, message: Message) -> Vec<Effect> {
    let all = [backup.hear(0, message), backup.flush()].concat();
    all.into_iter()
        .filter(|it| matches!(it, Effect::Reply { .. }))
        .collect()
}

/// The op on its key may give that a deadline, and any later op may then remove it.
#[test]
fn a_read_that_waits_for_an_op_on_its_key_waits_for_the_later_ops_too() {
    let mut backup = holder();
    let ops = entries(&["other", READ_KEY, "other"]);
    replies(&mut backup, prepare(0, 1, 0, ops[..1].to_vec()).into());
    backup.request(7, READ + 1, "?");
    assert_eq!(
        replies(&mut backup, commit(0, 0)),
        [done(7, READ + 1, 0, &[0])]
    );
    replies(&mut backup, prepare(0, 2, 0, ops[1..].to_vec()).into());
    backup.request(7, READ + 2, "?");
    assert_eq!(replies(&mut backup, commit(0, 0)), []);
    assert_eq!(replies(&mut backup, commit(0, 2)), []);
    assert_eq!(
        replies(&mut backup, commit(0, 3)),
        [done(7, READ + 2, 0, &[3])]
    );
}
