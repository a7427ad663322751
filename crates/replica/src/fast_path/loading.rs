//! Builds, loads and attaches the programs on a thread of its own, while the replica serves in user
//! space. That takes a second or so, and minutes under emulation.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use electrode_dataplane::{
    self as dataplane, AttachError, Dataplane, Hook, IngressHook, Programs, Requests, probe,
};
use electrode_vr::{Durability, Members};
use rustix::event::{EventfdFlags, eventfd};

use crate::error::RunError;
use crate::options::{self, Accelerate, Options};
use crate::{interface, lock};

/// With a larger MTU a frame may not fit the page that an XDP program without fragments gets.
const ONE_PAGE_MTU: u32 = 3000;

/// What to attach, and where.
#[derive(Clone)]
pub(super) struct Plan {
    options: dataplane::Options,
    /// Whether fewer programs are better than none.
    best_effort: bool,
    /// The interface's MTU at the start.
    pub(super) mtu: u32,
}

impl Plan {
    /// The plan for these options; `None` if they ask for no programs.
    ///
    /// Required programs get all cheap checks here. A replica that fails them hasn't joined its
    /// group, so it has acknowledged nothing, and the same command works once the cause is fixed.
    pub(super) fn of(options: &Options, members: Members) -> Result<Option<Plan>, RunError> {
        let (programs, best_effort) = match options.accelerate {
            Accelerate::None => return Ok(None),
            Accelerate::Auto => (Programs::ALL, true),
            Accelerate::Only(programs) => (programs, false),
        };
        let interface = match &options.interface {
            Some(name) => interface::named(name)?,
            None => interface::find(options.index.index(), &options.replicas)?,
        };
        let mtu = dataplane::interface_mtu(&interface)?;
        let hook = match options.hook {
            options::Hook::Tc => IngressHook::Tc,
            // XDP is no faster on veth or on a bridge, and attaching it may reset the link.
            options::Hook::Auto if best_effort => IngressHook::Tc,
            _ if mtu > ONE_PAGE_MTU && probe::has_xdp_frags() => IngressHook::XdpFrags,
            _ => IngressHook::Xdp,
        };
        if !best_effort {
            Dataplane::check_kernel(programs)?;
            if programs.broadcast {
                probe::check_egress(&interface)?;
            }
            if hook != IngressHook::Tc {
                Dataplane::check_vacant(&interface, programs)?;
            }
        }
        let options = dataplane::Options {
            interface,
            programs,
            // A primary that polls never sleeps, and so never delegates.
            requests: Requests {
                writes: options.requests.writes
                    && options.durability == Durability::Memory
                    && !options.busy_poll,
                reads: options.requests.reads
                    && (options.read_leases || options.backup_leases || options.may_lease)
                    && !options.busy_poll,
            },
            answer: options.durability == Durability::Memory,
            starved: options.timing.starved,
            hook,
            allow_generic: true,
            members,
            replicas: options.replicas.clone(),
            key: options.keys.own.0,
            other_key: options.keys.other.map(|key| key.0),
        };
        Ok(Some(Plan {
            options,
            best_effort,
            mtu,
        }))
    }

    /// Whether attaching may reset the link. Virtual network cards keep theirs.
    pub(super) fn may_reset_link(&self) -> bool {
        let (options, programs) = (&self.options, self.options.programs);
        let driver = std::fs::read_link(format!(
            "/sys/class/net/{}/device/driver",
            options.interface
        ));
        options.hook != IngressHook::Tc
            && (programs.prepare || programs.prepare_ok)
            && !driver.is_ok_and(|it| it.ends_with("virtio_net"))
    }

    pub(super) fn interface(&self) -> &str {
        &self.options.interface
    }
}

/// Attached programs, still fenced.
pub(super) struct Attached {
    pub(super) dataplane: Dataplane,
    /// Why these aren't all the planned programs.
    pub(super) partial: Option<String>,
}

/// A load in progress. Once it is dropped nothing is attached, now or later. Dropping doesn't wait
/// for the verifier.
pub(super) struct Loading(Arc<Shared>);

struct Shared {
    /// Locked from before the programs are attached until they are in here.
    state: Mutex<State>,
    /// Readable while `state` has a result.
    done: OwnedFd,
}

#[derive(Default)]
struct State {
    cancelled: bool,
    result: Option<Result<Attached, AttachError>>,
}

impl Loading {
    /// Starts the thread. It inherits the caller's network namespace and signal mask.
    pub(super) fn start(plan: Plan) -> io::Result<Loading> {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            done: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        });
        let loading = Loading(Arc::clone(&shared));
        thread::Builder::new().name("load".into()).spawn(move || {
            let panicked = |_| Err(AttachError::Build("the loading thread panicked".into()));
            let loaded = catch_unwind(AssertUnwindSafe(|| shared.load(plan)));
            if let Err(error) = loaded.unwrap_or_else(panicked) {
                shared.finish(lock(&shared.state), Err(error));
            }
        })?;
        Ok(loading)
    }

    /// The result, once the descriptor is readable.
    pub(super) fn take(&self) -> Option<Result<Attached, RunError>> {
        rustix::io::read(&self.0.done, &mut [0; 8]).ok()?;
        let result = lock(&self.0.state).result.take()?;
        Some(result.map_err(RunError::from))
    }
}

impl AsFd for Loading {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.done.as_fd()
    }
}

impl Drop for Loading {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        (state.cancelled, state.result) = (true, None);
        // The thread may keep the descriptor open, and so in the epoll.
        let _ = rustix::io::read(&self.0.done, &mut [0; 8]);
    }
}

impl Shared {
    /// Attaches the planned programs. Where other software has XDP, a best effort is `broadcast`
    /// alone, but not beside another replica's `broadcast`.
    fn load(&self, mut plan: Plan) -> Result<(), AttachError> {
        if plan.best_effort {
            // Spares an unprivileged replica the work of building the programs.
            Dataplane::check_kernel(plan.options.programs)?;
        }
        let Err(error) = self.attach(&plan.options, None) else {
            return Ok(());
        };
        match &error {
            AttachError::Occupied { program, .. } if plan.best_effort && !program.is_replica() => {
                plan.options.programs = Programs {
                    broadcast: true,
                    ..Programs::default()
                };
                let partial = format!("`broadcast` alone: the fast path can't be used: {error}");
                self.attach(&plan.options, Some(partial)).map_err(|_| error)
            }
            AttachError::Load {
                program: "order" | "confirm" | "lookup",
                ..
            } => {
                tracing::warn!("user space answers all requests: {error}");
                plan.options.requests = Requests::NONE;
                self.load(plan)
            }
            _ => Err(error),
        }
    }

    fn attach(
        &self,
        options: &dataplane::Options,
        partial: Option<String>,
    ) -> Result<(), AttachError> {
        let loaded = Dataplane::load(options)?;
        let state = lock(&self.state);
        if state.cancelled {
            return Ok(());
        }
        // Declared after the lock, so that a failure detaches the programs before it is released.
        let mut dataplane = loaded;
        dataplane.attach_loaded()?;
        if let Some(why) = &partial {
            tracing::warn!("{why}");
        }
        if dataplane.attachment().ingress == Hook::Generic {
            tracing::warn!(
                "{0} has only generic XDP, which saves less and turns GRO off for all its traffic; `electrode doctor --xdp --interface {0}` shows why",
                options.interface
            );
        }
        self.finish(state, Ok(Attached { dataplane, partial }));
        Ok(())
    }

    fn finish(&self, mut state: MutexGuard<'_, State>, result: Result<Attached, AttachError>) {
        if !state.cancelled {
            state.result = Some(result);
            // One write can't overflow the counter.
            let _ = rustix::io::write(&self.done, &1_u64.to_ne_bytes());
        }
    }
}
