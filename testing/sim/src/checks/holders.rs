//! What has to hold, in true time, while a backup's lease does.

use electrode_driver::Armed;
use electrode_fastpath::abi::OP_MASK;
use electrode_fastpath::host::Word;
use electrode_vr::{Message, OpNumber, Time};

use super::{Checks, Rule, Verdict};
use crate::process::Seen;

const HAS_OPS: Rule = Rule {
    name: "a lease holder's reads see every committed op",
    source: "docs/internals/reads.md, invariants 1 and 4",
};

const WAITED_FOR: Rule = Rule {
    name: "a backup's lease ends before its primary stops waiting for it",
    source: "docs/internals/reads.md, invariants 2 and 6",
};

const ONE_VIEW: Rule = Rule {
    name: "no newer view or epoch begins while a backup's lease holds",
    source: "docs/internals/reads.md, invariant 3",
};

const INDEX: Rule = Rule {
    name: "no read index answers a request that was sent after a newer view began",
    source: "docs/internals/reads.md, \"The read index\"",
};

fn unless(holds: bool, text: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(text()) }
}

impl Checks {
    /// A message leaves user space.
    pub(super) fn look_at_read_index(&mut self, message: &Message) {
        match message {
            Message::GetReadIndex(request) if self.views.last() > Some(&request.view) => {
                self.outdated_requests.insert((request.nonce, request.sent));
            }
            Message::ReadIndex(reply) if reply.commit.is_some() => {
                let is_outdated = self.outdated_requests.contains(&(reply.nonce, reply.sent));
                self.require(INDEX, unless(!is_outdated, || format!("{reply:?}")));
            }
            _ => {}
        }
    }

    /// `processes` gives each running replica, and the present time on its clock.
    pub(crate) fn look_at_holders<'a>(
        &mut self,
        processes: impl Fn(usize) -> Option<(Seen<'a>, Time)>,
    ) {
        for (holder, now) in (0..self.lives.len()).filter_map(&processes) {
            let accepted = match holder.armed() {
                Some(Armed::Backup) => holder.card().peek(Word::Tail) & OP_MASK,
                _ => 0,
            };
            let Some(leased) = holder.core().backup_lease(now, OpNumber(accepted)) else {
                continue;
            };
            let (node, (_, view)) = (holder.id(), holder.core().status_and_view());
            let newest = self.views.last().copied().unwrap_or(view);
            let text =
                || format!("replica {node} has a lease of view {view}; view {newest} has begun");
            self.require(ONE_VIEW, unless(newest <= view, text));

            let (seen, commit) = (
                leased.last_op,
                self.committed.last().max(self.delegated.confirmed),
            );
            let text =
                || format!("replica {node} would read up to op {seen}; op {commit} is committed");
            self.require(HAS_OPS, unless(commit <= seen, text));

            let primary = processes(holder.core().members().primary(view).index());
            let primary = primary.filter(|(it, _)| it.core().is_in_office());
            if let Some((primary, now)) = primary {
                let waits = primary.core().holders_at(now) & 1 << node != 0;
                let text = || format!("replica {} doesn't wait for replica {node}", primary.id());
                self.require(WAITED_FOR, unless(waits, text));
            }
        }
    }
}
