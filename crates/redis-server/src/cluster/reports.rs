//! The exchange of reports. A group sends its own when the others have to know it at once. It fetches theirs now
//! and then, since only a report from a configured address introduces a group.

use std::collections::BTreeMap;

use electrode_store::cluster::{CONFLICT, Cluster, Op, Reply, Report, Shard, Standing};
use electrode_vr::Time;

use super::{Plan, Ticket, To, Turn};

/// The exchange with one group.
#[derive(Debug, Default)]
struct Exchange {
    fetching: Option<Ticket>,
    /// When that request was sent, and the incarnation that the state had then.
    fetched: Option<(Time, Option<u64>)>,
    /// The last report, or why there is none.
    latest: Option<Result<Report, String>>,
    failing_since: Option<Time>,
    /// A slot to which that report and this group give different owners.
    tie: Option<String>,
    /// The op that stores the report, or the lack of one.
    storing: Option<Ticket>,
    sending: Option<Ticket>,
    /// The version of this group's report that is under way, and the one that has arrived.
    sent: u64,
    delivered: u64,
    send_at: Time,
}

#[derive(Debug, Default)]
pub(super) struct Reports(BTreeMap<Shard, Exchange>);

fn check(reply: Reply, plan: &Plan, shard: Shard) -> Result<Report, String> {
    match reply {
        Reply::Report(Some(report)) if report.profile.incarnation == 0 => {
            Err("it has just been restored".into())
        }
        Reply::Report(Some(report)) if (&report.name, report.shard) == (&plan.name, shard) => {
            Ok(*report)
        }
        Reply::Report(Some(report)) => Err(format!(
            "its addresses are those of shard {} of the cluster {}: correct the `shard` line",
            report.shard, report.name
        )),
        Reply::Later(why) | Reply::Refused(why) => Err(why),
        _ => Err("it hasn't begun to join: see its log, and check its configuration".into()),
    }
}

impl Exchange {
    fn fetch(&mut self, turn: &mut Turn<'_>, plan: &Plan, shard: Shard) {
        let (now, cluster) = (turn.now, turn.store.cluster());
        let peer = cluster.and_then(|it| it.peers.get(&shard));
        let is_free = Ticket::is_free(&mut self.storing, now);
        if let Some(reply) = Ticket::reply(&mut self.fetching, now) {
            let checked = check(reply, plan, shard).and_then(|report| {
                let conflict = cluster.and_then(|it| it.foreign(&report));
                conflict.map_or(Ok(report), Err)
            });
            let latest = &*self.latest.insert(checked);
            self.tie = (cluster.zip(latest.as_ref().ok())).and_then(|(it, report)| it.tie(report));
            self.failing_since = latest.is_err().then(|| self.failing_since.unwrap_or(now));
            let op = match (latest, cluster) {
                (Ok(report), Some(cluster)) => {
                    let is_stored = peer.is_some_and(|it| {
                        it.profile == cluster.profile_to_store(report) && !it.is_silent
                    }) && (report.map == cluster.map
                        || !cluster.is_member()
                        || cluster.map.merged(&report.map) == cluster.map);
                    let replaces = self.fetched.map(|it| it.1);
                    (!is_stored).then(|| Op::Learn {
                        report: report.clone(),
                        replaces,
                    })
                }
                _ => (self.is_silent(turn) && peer.is_some_and(|it| !it.is_silent))
                    .then_some(Op::Silent(shard)),
            };
            if let Some(op) = op.filter(|_| is_free) {
                self.storing = Some(turn.ask_own(&op));
            }
        }
        let is_settled = cluster.is_some_and(Cluster::is_member)
            && peer.is_some_and(|it| it.profile.standing == Standing::Member);
        let pause = if is_settled {
            turn.times.poll()
        } else {
            turn.times.tick()
        };
        if self.fetching.is_none() && self.fetched.is_none_or(|it| it.0.plus(pause) <= now) {
            self.fetched = Some((now, peer.map(|it| it.profile.incarnation)));
            self.fetching = Some(turn.ask(To::Shard(shard), &Op::Report));
        }
    }

    fn is_silent(&self, turn: &Turn<'_>) -> bool {
        (self.failing_since).is_some_and(|since| since.plus(turn.times.reply()) <= turn.now)
    }

    fn send(&mut self, turn: &mut Turn<'_>, cluster: &Cluster, shard: Shard) {
        match Ticket::reply(&mut self.sending, turn.now) {
            Some(Reply::Done) => self.delivered = self.sent,
            Some(_) => self.send_at = turn.now.plus(turn.times.tick()),
            None => {}
        }
        if self.sending.is_none() && self.delivered < cluster.announced && self.send_at <= turn.now
        {
            let (report, replaces) = (cluster.report(), None);
            self.sent = report.profile.version;
            self.sending = Some(turn.ask(To::Shard(shard), &Op::Learn { report, replaces }));
        }
    }
}

impl Reports {
    pub(super) fn poll(&mut self, turn: &mut Turn<'_>, plan: &Plan) {
        let member = turn.store.cluster().filter(|it| it.is_member());
        let is_known = |shard: &Shard| member.is_some_and(|it| it.peers.contains_key(shard));
        self.0
            .retain(|shard, _| plan.others.contains(shard) || is_known(shard));
        for shard in plan.others.iter().copied() {
            let exchange = self.0.entry(shard).or_default();
            exchange.fetch(turn, plan, shard);
            if let Some(cluster) = member.filter(|_| is_known(&shard)) {
                exchange.send(turn, cluster, shard);
            }
        }
        let unlisted = member.into_iter().flat_map(|cluster| {
            (cluster.peers.keys()).filter(|it| !plan.others.contains(it) && !cluster.needs(**it))
        });
        for shard in unlisted {
            let storing = &mut self.0.entry(*shard).or_default().storing;
            if Ticket::is_free(storing, turn.now) {
                *storing = Some(turn.ask_own(&Op::Forget(*shard)));
            }
        }
    }

    /// A group's last report, or why there is none. `None`: the first request is under way.
    pub(super) fn latest(&self, shard: Shard) -> Option<Result<&Report, &String>> {
        Some(self.0.get(&shard)?.latest.as_ref()?.as_ref())
    }

    /// Whether a group has the last announcement of this one.
    pub(super) fn is_informed(&self, shard: Shard, cluster: &Cluster) -> bool {
        (self.0.get(&shard)).is_some_and(|it| it.delivered >= cluster.announced)
    }

    /// Why this group can't reach another one.
    pub(super) fn problem(&self, turn: &Turn<'_>, plan: &Plan) -> Option<String> {
        let cluster = turn.store.cluster()?;
        if let Some(shard) = cluster
            .peers
            .keys()
            .find(|it| !plan.others.contains(it) && cluster.needs(**it))
        {
            return Some(format!(
                "shard {shard} has slots, and the configuration lacks it: add its `shard` line"
            ));
        }
        let silent = self.0.iter().filter(|(_, it)| it.is_silent(turn));
        let errors = silent.filter_map(|(shard, it)| {
            let why = it.latest.as_ref()?.as_ref().err()?;
            Some(match why.starts_with(CONFLICT) {
                true => why.clone(),
                false => format!("shard {shard}: {why}"),
            })
        });
        let ties = self.0.values().filter_map(|it| it.tie.clone());
        ties.chain(errors)
            .min_by_key(|it| !it.starts_with(CONFLICT))
    }
}
