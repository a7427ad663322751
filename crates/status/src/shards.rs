//! Asks the other shards of a cluster for their status, for the status page.
//!
//! That happens only while someone loads the page. If every replica asked all the time, the requests would grow with the
//! square of the cluster's size.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::rc::Rc;
use std::time::{Duration, Instant};

use electrode_wire::ClientKey;
use smol::Timer;
use smol::lock::Mutex;

use crate::query::{self, Answer};
use crate::report::{ClusterReport, ShardReport};

/// The replies of each shard's replicas. A shard is missing if its replicas couldn't be asked.
pub(crate) type Replies = BTreeMap<u16, Vec<Answer>>;

/// Browsers share the replies for so long.
const FRESH: Duration = Duration::from_secs(1);

/// The longest wait, which a slow resolver can reach.
const TIMEOUT: Duration = Duration::from_secs(2);

/// So many shards share a thread and a socket, whose buffer has to take their replies.
const SHARDS_PER_SOCKET: usize = 8;

/// The latest replies, and when they came.
#[derive(Default)]
pub(crate) struct Shards(Mutex<Option<(Instant, Rc<Replies>)>>);

impl Shards {
    pub(crate) async fn ask(
        &self,
        cluster: Option<&ClusterReport>,
        key: Option<ClientKey>,
        wait: Duration,
    ) -> Rc<Replies> {
        let Some(cluster) = cluster else {
            return Rc::default();
        };
        let mut latest = self.0.lock().await;
        if let Some((_, replies)) = latest.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return replies.clone();
        }
        let others = (cluster.shards.iter())
            .filter(|shard| shard.shard != cluster.shard && !shard.addresses.is_empty());
        let others: Vec<ShardReport> = others.cloned().collect();
        let tasks: Vec<_> = (others.chunks(SHARDS_PER_SOCKET).map(<[_]>::to_vec))
            .map(|shards| {
                let key = key.clone();
                smol::unblock(move || ask_now(&shards, key.as_ref(), wait))
            })
            .collect();
        let (mut replies, deadline) = (Replies::new(), Instant::now() + TIMEOUT);
        for task in tasks {
            let too_slow = async {
                Timer::at(deadline).await;
                Replies::new()
            };
            replies.extend(smol::future::or(task, too_slow).await);
        }
        let replies = Rc::new(replies);
        *latest = Some((Instant::now(), replies.clone()));
        replies
    }
}

fn ask_now(shards: &[ShardReport], key: Option<&ClientKey>, wait: Duration) -> Replies {
    let resolve = |name: &str| name.to_socket_addrs().ok()?.next();
    let names = (shards.iter()).flat_map(|shard| shard.addresses.split_whitespace());
    let resolved: BTreeMap<&str, SocketAddr> = names
        .filter_map(|name| Some((name, resolve(name)?)))
        .collect();
    let addresses: Vec<SocketAddr> = resolved.values().copied().collect();
    let Ok(answers) = query::ask(&addresses, key, wait) else {
        return Replies::new();
    };
    let reports = answers.into_iter().map(|it| (it.address, it.report));
    let reports: BTreeMap<String, _> = reports.collect();
    let of_shard = |shard: &ShardReport| {
        let names = shard.addresses.split_whitespace().enumerate();
        let answers = names.map(|(place, name)| {
            let report = (resolved.get(name)).and_then(|at| reports.get(&at.to_string()));
            let unknown = || Err(query::UNRESOLVED.to_owned());
            Answer::new(place, name, report.cloned().unwrap_or_else(unknown))
        });
        let mut answers: Vec<Answer> = answers.collect();
        // Only the group knows its members' indexes, and which of them vote.
        let reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
        let members = reports.max_by_key(|it| it.epoch).map(|it| it.members());
        for (index, address, votes) in members.unwrap_or_default() {
            let is_there = |it: &&mut Answer| resolved.get(&*it.address) == Some(&address);
            if let Some(answer) = answers.iter_mut().find(is_there) {
                (answer.index, answer.votes) = (index, votes);
            }
        }
        (shard.shard, answers)
    };
    shards.iter().map(of_shard).collect()
}
