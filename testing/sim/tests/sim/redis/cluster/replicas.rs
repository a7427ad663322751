//! The store and the Redis server of each replica. Its process also takes the ops of other groups and of native
//! clients, through a session of its own.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use electrode_client::session::{Session, Settings as SessionSettings};
use electrode_driver::{Interest, Local};
use electrode_redis_machine::settings::ports::{Address, Ports};
use electrode_redis_server::cluster::{Plan, is_read};
use electrode_redis_server::net::memory::Sockets;
use electrode_redis_server::{Machine, RedisServer, Settings, Workers};
use electrode_sim::{Port, Random, Service, Started, Store};
use electrode_store::Kv;
use electrode_store::batch::{Header, Kind};
use electrode_store::cluster::{Op, Shard};
use electrode_store::pipeline::take;
use electrode_vr::{Context, MAX_REPLICAS, ReplicaId, Reply, Time};
use electrode_wire::{ReplyRef, ReplyView};

use super::{MS, Shared};
use crate::redis::observed::{Apply, Observed, Observer};

/// A command's timeout. The cluster's other times are shares of it.
const TIMEOUT: u64 = 700 * MS;

/// The port that a replica announces.
fn port_of(shard: Shard, replica: usize) -> u16 {
    100 * (1 + shard) + u16::try_from(replica).unwrap()
}

pub(super) fn replica_at(port: u16) -> (Shard, usize) {
    (port / 100 - 1, usize::from(port % 100))
}

/// A process, as the network sees it.
#[derive(Debug, Default)]
pub(super) struct Process {
    pub(super) sockets: Sockets,
    pub(super) leads: Cell<bool>,
    /// Ops that have arrived, and the results of such ops, each with the network's number.
    pub(super) inbox: RefCell<Vec<(u64, Vec<u8>)>>,
    pub(super) results: RefCell<Vec<(u64, Vec<u8>)>>,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) plan: Plan,
    pub(super) batch_bytes: usize,
    pub(super) shared: Rc<Shared>,
}

impl Service for Group {
    fn start(self: Rc<Self>, started: Started) -> (Store, Box<dyn Port>) {
        let (shard, shared) = (self.plan.shard, Rc::clone(&self.shared));
        let machine = Machine::new(Kv::default(), Workers::Simulated(3))
            .with_flags(crate::redis::flags_of(started));
        let settings = Settings {
            timeout: std::time::Duration::from_nanos(TIMEOUT),
            cluster: Some(self.plan.clone()),
            batch_bytes: self.batch_bytes,
            ports: Some(Ports {
                data: Address {
                    host: "host".into(),
                    port: port_of(shard, started.replica),
                },
                sentinel: None,
                has_roles: true,
                only_at: None,
            }),
            ..Settings::default()
        };
        let (mut random, process) = (Random::new(started.entropy), Rc::<Process>::default());
        (shared.processes.borrow_mut()).insert((shard, started.replica), Rc::clone(&process));
        let attached = Attached {
            front: RedisServer::new(settings, machine.clone(), [(); 3].map(|()| random.next())),
            session: Session::new(SessionSettings::new(MAX_REPLICAS), random.next()),
            epoch: None,
            process,
        };
        (
            Observed::store(machine, Watched { shard, shared }),
            Box::new(attached),
        )
    }

    fn tick(&self, _: u64, _: bool) -> bool {
        false
    }

    fn on_clock_jump(&self) {
        self.shared.jumped.set(self.shared.now.get());
    }

    fn verdict(&self) -> Result<(), String> {
        unreachable!("the clients of all groups are judged together")
    }
}

struct Attached {
    front: RedisServer,
    session: Session,
    epoch: Option<u32>,
    process: Rc<Process>,
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.process.sockets.close_all();
        self.process.leads.set(false);
    }
}

impl Attached {
    /// The session speaks only to its own replica.
    fn serve_others(&mut self, replica: &mut Local<'_>) {
        let (now, envelope, session) = ((replica.clock)(), replica.envelope, &mut self.session);
        replica.view.inspect(|view| session.learn_view(*view));
        session.poll_members();
        if self.epoch.replace(replica.epoch.number) != self.epoch {
            session.set_members(replica.epoch);
        }
        for (question, view, reply) in replica.replies.iter() {
            let reply = match reply {
                Reply::Done(result) => ReplyRef::Done(result),
                Reply::Registered(client) => ReplyRef::Registered(*client),
                Reply::NoSession => ReplyRef::NoSession,
                _ => continue,
            };
            let reply = ReplyView {
                envelope,
                view: *view,
                question: *question,
                reply,
                op: None,
            };
            let done = session.on_reply(now, ReplicaId(envelope.sender), &reply);
            (self.process.results.borrow_mut())
                .extend(done.map(|it| (it.token, it.result.to_vec())));
        }
        for (number, op) in self.process.inbox.take() {
            let _ = match is_read(&op) {
                true => session.submit_read(now, number, op, now.plus(TIMEOUT / 5)),
                false => session.submit(now, number, op, now.plus(TIMEOUT / 5)),
            };
        }
        session.on_time(now);
        while session.poll_failed().is_some() {}
        session.transmit(now, &mut |it: electrode_client::session::Transmit<'_>| {
            (replica.requests)
                .extend((it.to.0 == envelope.sender).then(|| (it.question, it.op.into())));
        });
    }
}

impl electrode_driver::LocalClient for Attached {
    fn poll(&mut self, mut replica: Local<'_>) -> Interest {
        self.process.leads.set(replica.leads);
        self.serve_others(&mut replica);
        self.front
            .poll(&mut replica, &mut self.process.sockets.clone())
    }

    fn deadline(&self) -> Option<Time> {
        self.front
            .deadline()
            .into_iter()
            .chain(self.session.deadline())
            .min()
    }
}

impl Port for Attached {
    fn is_ready(&self) -> bool {
        self.process.sockets.is_ready() || !self.process.inbox.borrow().is_empty()
    }

    fn deliver(&mut self, from: SocketAddr, datagram: &[u8]) {
        self.process.sockets.deliver(from, datagram);
    }

    fn take_sent(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        self.process.sockets.take_sent()
    }
}

/// A look at the cluster's state after each of its ops.
struct Watched {
    shard: Shard,
    shared: Rc<Shared>,
}

impl Observer for Watched {
    fn around(
        &self,
        machine: &mut Machine,
        context: &Context,
        op: &[u8],
        apply: Apply<'_>,
    ) -> Vec<u8> {
        let result = apply(machine);
        let store = machine.store();
        if let Some(((_, body), cluster)) = Header::read(op)
            .filter(|it| it.0.kind == Kind::Cluster)
            .zip(store.cluster())
        {
            let is_first = (self.shared.states.borrow().get(&self.shard))
                .is_none_or(|it| it.0 < context.log_op.0);
            if is_first
                && matches!(
                    take(body),
                    Some((
                        Op::Advance { .. } | Op::Data { .. } | Op::Import { .. } | Op::Learn { .. },
                        _
                    ))
                )
            {
                self.shared
                    .executed
                    .borrow_mut()
                    .push((self.shard, op.to_vec()));
            }
            self.shared
                .on_state(context.log_op.0, cluster, store.has_foreign_keys());
        }
        result
    }
}
