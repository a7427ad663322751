//! The example's ledger on openraft, set up for speed.
//!
//! It does less than Electrode: it has no sessions, so a retry could execute twice; neither its messages nor its log have
//! checksums; and its snapshots stay in memory. It can't start again from its files.

mod frames;
mod log;
mod machine;
mod network;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use openraft::{BasicNode, Config, ServerState, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::ledger::{Command, Rejected};
use frames::{Reader, Writer};
use network::Opening;

type Output = Result<(), Rejected>;
type Raft = openraft::Raft<Types, machine::Machine>;

openraft::declare_raft_types!(Types: D = Op, R = Output);

/// An encoded command. The log keeps bytes, as that of Electrode does.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Op(#[serde(with = "serde_bytes")] Vec<u8>);

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Runs a replica. Replica 0 founds the group, and leads it.
pub(crate) async fn serve(
    index: u8,
    addresses: Vec<SocketAddr>,
    log: &Path,
    pipelines: bool,
) -> Result<()> {
    let config = Config {
        // No election disturbs a measurement.
        election_timeout_min: 3000,
        election_timeout_max: 4000,
        heartbeat_interval: 100,
        max_payload_entries: 4096,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(100_000),
        max_in_snapshot_log_to_keep: 100_000,
        purge_batch_size: 1024,
        broadcast_submitted_on_append: Some(pipelines),
        ..Config::default()
    };
    let log = log::Log::create(log)?;
    let listener = TcpListener::bind(addresses[usize::from(index)]).await?;
    let machine = machine::Machine::default();
    let config = Arc::new(config.validate()?);
    let raft = Raft::new(
        index.into(),
        config,
        network::Network { pipelines },
        log,
        machine,
    )
    .await?;
    if index == 0 {
        for address in &addresses[1..] {
            frames::connect_when_up(*address).await?;
        }
        let members = (0..).zip(addresses.iter().map(BasicNode::new));
        raft.initialize(members.collect::<BTreeMap<u64, _>>())
            .await?;
        let timeout = Some(Duration::from_secs(60));
        raft.wait(timeout)
            .state(ServerState::Leader, "to lead")
            .await?;
        // A new leader refuses writes until a quorum has replied.
        while let Err(error) = raft.write_blank().await {
            ensure!(raft.is_leader(), "replica 0 doesn't lead: {error}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(network::serve(raft.clone(), frames::split(stream)?));
    }
}

/// Executes a connection's commands concurrently. Replies that are ready together leave in one write.
async fn serve_client(raft: Raft, mut reader: Reader, writer: Writer) -> Result<()> {
    let replies = writer.spawn::<(u64, Output)>();
    loop {
        let (number, op): (u64, Op) = reader.read().await?;
        let raft = raft.clone();
        let replies = replies.clone();
        tokio::spawn(async move {
            let output = raft.client_write(op).await.expect("replica 0 leads").data;
            // The client may have left.
            let _ = replies.send((number, output)).await;
        });
    }
}

type Waiting = Mutex<Option<HashMap<u64, oneshot::Sender<Output>>>>;

/// A connection to the leader, which any number of tasks may use at once.
pub(crate) struct Client {
    requests: mpsc::Sender<(u64, Op)>,
    /// `None` once the connection has ended.
    waiting: Arc<Waiting>,
    next: AtomicU64,
}

impl Client {
    pub(crate) async fn connect(leader: SocketAddr) -> Result<Client> {
        let (mut reader, mut writer) = frames::connect_when_up(leader).await?;
        writer.write(&Opening::Client).await?;
        let waiting = Arc::new(Waiting::new(Some(HashMap::new())));
        let shared = Arc::clone(&waiting);
        tokio::spawn(async move {
            while let Ok((number, output)) = reader.read::<(u64, Output)>().await {
                let sender = shared
                    .lock()
                    .unwrap()
                    .as_mut()
                    .and_then(|all| all.remove(&number));
                let _ = sender.map(|sender| sender.send(output));
            }
            shared.lock().unwrap().take();
        });
        Ok(Client {
            requests: writer.spawn(),
            waiting,
            next: AtomicU64::new(0),
        })
    }

    pub(crate) async fn execute(&self, command: Command) -> Result<Output> {
        const ENDED: &str = "openraft's leader has closed the connection";
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, output) = oneshot::channel();
        self.waiting
            .lock()
            .unwrap()
            .as_mut()
            .context(ENDED)?
            .insert(number, sender);
        let op = Op(postcard::to_vec(&command)?);
        self.requests.send((number, op)).await.context(ENDED)?;
        output.await.context(ENDED)
    }
}
