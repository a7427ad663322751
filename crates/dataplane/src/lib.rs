//! Loads and attaches the fast path: aya, memory-mapped maps, the ring buffer, neighbours.
//!
//! The protocol between kernel and user space is `electrode_fastpath::host`; this crate gives it
//! real memory.

mod attach;
mod filter;
mod ipsec;
mod link;
#[allow(unsafe_code, reason = "maps the programs' memory")]
mod memory;
mod neighbours;
mod netlink;
pub mod probe;
mod rights;
mod rtnetlink;
mod uninterrupted;

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use aya::maps::{MapData, PerCpuArray, RingBuf};
use electrode_fastpath::abi::{PEERS, Peer, TARGET_RESOLVED, Target, peers};
use electrode_fastpath::counters::Counters;
use electrode_fastpath::host::{Host, Identity, Memory};
use electrode_vr::{Members, ReplicaId};

pub use attach::AttachError;
use attach::Loaded;
pub use electrode_fastpath::programs::{IngressHook, Programs, Requests};
use ipsec::Policies;
use link::Link;
pub use link::{Obstacle, interface_mtu, interface_towards, interface_with};
pub use memory::{Image, Maps};
use neighbours::{Changed, Neighbours};
pub use rights::missing_capabilities;
use rtnetlink::{Mac, mac_word};

/// The settings for [`Dataplane::attach`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The interface that the replicas' addresses are reached through, by name.
    pub interface: String,
    /// The programs to use.
    pub programs: Programs,
    /// The whole requests to answer, as far as those programs allow.
    pub requests: Requests,
    /// Whether `prepare` answers what it stored: not in disk mode, where stored is not yet durable.
    pub answer: bool,
    /// How long after the process's last turn `alive` still answers for it, in nanoseconds.
    pub starved: u64,
    /// Where the programs take incoming packets.
    pub hook: IngressHook,
    /// Whether generic XDP may be used where the driver has no native XDP.
    pub allow_generic: bool,
    /// The group, and this replica's place in it.
    pub members: Members,
    /// Every replica's address, by index; an unspecified one where there is no replica.
    pub replicas: Vec<SocketAddr>,
    /// The authenticator's key.
    pub key: [u8; 16],
    /// Another key that the others may sign with.
    pub other_key: Option<[u8; 16]>,
}

/// How a program is attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// XDP in the driver.
    Native,
    /// XDP in the stack.
    Generic,
    /// A TCX link.
    Tcx,
    /// A filter on the clsact qdisc.
    Clsact,
    /// Not attached.
    Off,
}

impl Hook {
    /// Whether it is one of TC.
    #[must_use]
    pub fn is_tc(self) -> bool {
        matches!(self, Hook::Tcx | Hook::Clsact)
    }
}

/// How the programs are attached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The interface's name.
    pub interface: String,
    /// Its largest IP packet, in bytes.
    pub mtu: u32,
    /// `dispatch`.
    pub ingress: Hook,
    /// The TC program.
    pub tc: Hook,
}

/// One counter of one program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counter {
    /// The program's name.
    pub program: &'static str,
    /// The counted event, for example `acked`.
    pub name: &'static str,
    /// How often it happened since the programs were attached.
    pub value: u64,
}

/// The attached fast path of one replica. Everything is detached when it is dropped or the process
/// dies.
pub struct Dataplane {
    host: Host<Maps>,
    ring: RingBuf<MapData>,
    counters: PerCpuArray<MapData, [u64; Counters::LEN]>,
    neighbours: Neighbours,
    attachment: Attachment,
    /// The interface as the kernel described it last; `None`: it is gone.
    link: Option<Link>,
    /// Why programs couldn't be attached again.
    refused: Option<String>,
    /// Every replica's address, by index.
    replicas: Vec<SocketAddr>,
    /// `None` until the programs are attached, and on a kernel without IPsec.
    policies: Option<Policies>,
    /// Why IPsec keeps the programs detached.
    ipsec: Option<Obstacle>,
    /// Whether the programs are to be attached, and not only loaded.
    attaches: bool,
    allow_generic: bool,
    members: Members,
    peers: [Peer; PEERS],
    /// The next hops' MACs as the programs have them.
    macs: Vec<Option<Mac>>,
    broadcast: bool,
    /// Owns programs and links; dropped last.
    loaded: Arc<Loaded>,
}

impl Dataplane {
    /// Loads and attaches the programs, fenced: the kernel takes nothing until [`Host::arm`].
    /// The calling thread must be the one that takes turns. When it dies, `alive` no longer says
    /// that the process lives.
    ///
    /// # Errors
    /// The kernel, the capabilities or the interface don't allow it; the error says which, and what
    /// to do.
    pub fn attach(options: &Options) -> Result<Dataplane, AttachError> {
        let mut dataplane = Dataplane::load(options)?;
        dataplane.attach_loaded()?;
        dataplane
            .take_turns_here()
            .map_err(|error| AttachError::Maps(error.to_string()))?;
        Ok(dataplane)
    }

    /// Finds, within milliseconds and without attaching anything, most reasons for which
    /// [`Dataplane::attach`] would fail: missing capabilities, a denied system call, an old kernel, no
    /// JIT compiler.
    ///
    /// # Errors
    /// As [`Dataplane::attach`].
    pub fn check_kernel(programs: Programs) -> Result<(), AttachError> {
        programs.names().next().map_or(Ok(()), attach::check_kernel)
    }

    /// Checks that the interface has no XDP program in the way of these programs.
    ///
    /// # Errors
    /// [`AttachError::Occupied`].
    pub fn check_vacant(interface: &str, programs: Programs) -> Result<(), AttachError> {
        match programs.prepare || programs.prepare_ok {
            true => attach::check_vacant(interface),
            false => Ok(()),
        }
    }

    /// Builds and loads the programs, which takes a second or more, without attaching them.
    /// [`Dataplane::attach_loaded`] attaches them; tests run them by [`Runner::run`].
    ///
    /// # Errors
    /// As [`Dataplane::attach`].
    pub fn load(options: &Options) -> Result<Dataplane, AttachError> {
        let object = electrode_fastpath::programs::object_for(
            options.programs,
            options.requests,
            options.hook,
        );
        let object = object.map_err(|error| AttachError::Build(error.to_string()))?;
        Dataplane::load_object(options, &object)
    }

    /// As [`Dataplane::load`], with another ELF object than ours; its programs and maps must have
    /// the same names and layouts. For comparisons with other compilers.
    ///
    /// # Errors
    /// As [`Dataplane::attach`], and for an object without these programs and maps.
    pub fn load_object(options: &Options, object: &[u8]) -> Result<Dataplane, AttachError> {
        let requests = options.requests.beside(options.programs);
        let own = options.replicas.get(options.members.own().index());
        let address = own.copied().unwrap_or(SocketAddr::from(([0; 4], 0)));
        let mut loaded = Loaded::load(options.programs, requests, object, address)?;
        // After the load, during which the interface may have changed.
        let link = Link::named(&options.interface)?;
        let maps = loaded.maps()?;
        let peers = peers(&options.replicas);
        let identity = Identity {
            members: options.members,
            key: options.key,
            other_key: options.other_key,
            peers,
            store: options.programs.prepare,
            answer: options.answer,
            count: options.programs.prepare_ok,
            starved: options.starved,
        };
        let mut neighbours = Neighbours::new(link.index).map_err(AttachError::Neighbours)?;
        let followed = neighbours.set_peers(own.copied(), &options.replicas);
        followed.map_err(AttachError::Neighbours)?;
        let ring = loaded.ring()?;
        let counters = loaded.counters()?;
        let mut host = Host::new(maps, identity);
        host.set_requests(requests);
        let attachment = Attachment {
            interface: options.interface.clone(),
            mtu: link.mtu,
            ingress: Hook::Off,
            tc: Hook::Off,
        };
        let mut dataplane = Dataplane {
            host,
            ring,
            counters,
            neighbours,
            attachment,
            link: Some(link),
            refused: None,
            replicas: options.replicas.clone(),
            policies: None,
            ipsec: None,
            attaches: false,
            allow_generic: options.allow_generic,
            members: options.members,
            macs: vec![None; PEERS],
            peers,
            broadcast: options.programs.broadcast,
            loaded: Arc::new(loaded),
        };
        dataplane.write_targets(true);
        Ok(dataplane)
    }

    /// Attaches the loaded programs, fenced. Any thread may call it; the one that takes turns then
    /// calls [`Dataplane::take_turns_here`].
    ///
    /// # Errors
    /// As [`Dataplane::attach`].
    ///
    /// # Panics
    /// The programs have a [`Runner`].
    pub fn attach_loaded(&mut self) -> Result<(), AttachError> {
        let index = Link::named(&self.attachment.interface)?.index;
        self.write_mac(index).map_err(AttachError::Neighbours)?;
        self.policies = Policies::watch().map_err(AttachError::Policies)?;
        self.ipsec = self.ipsec_obstacle();
        if self.ipsec.is_none() {
            let loaded = Arc::get_mut(&mut self.loaded).expect("attached programs have no runner");
            loaded.attach_dispatch(index, self.allow_generic, &mut self.attachment)?;
            loaded.attach_tc(&mut self.attachment)?;
        }
        self.attaches = true;
        // The notice of this very attachment must not cause another one.
        self.link = Some(Link::named(&self.attachment.interface)?);
        self.refresh_neighbours();
        Ok(())
    }

    /// Attaches `delivered` to the replica's socket. Without it an open path ends unless user space renews it.
    ///
    /// # Errors
    /// The kernel refuses the socket filter.
    pub fn watch_socket(&self, socket: BorrowedFd<'_>) -> Result<(), AttachError> {
        self.loaded.attach_delivered(socket)
    }

    /// Attaches `broadcast` again, since other software may have removed it.
    ///
    /// # Errors
    /// It can't be attached; it is detached then.
    pub fn attach_broadcast_again(&mut self) -> Result<(), AttachError> {
        // `loaded` is shared only with a [`Runner`], and nobody makes one of attached programs.
        match Arc::get_mut(&mut self.loaded).filter(|_| self.ipsec.is_none()) {
            Some(loaded) => loaded.attach_tc(&mut self.attachment),
            None => Ok(()),
        }
    }

    /// Puts `dispatch` in front of the other programs at TC ingress, one of which may accept every packet.
    ///
    /// # Errors
    /// It can't be attached; it is detached then.
    pub fn attach_dispatch_again(&mut self) -> Result<(), AttachError> {
        let at_tc = self
            .link
            .as_ref()
            .filter(|_| self.attachment.ingress.is_tc());
        match at_tc.zip(Arc::get_mut(&mut self.loaded)) {
            Some((link, loaded)) => loaded.attach_dispatch(link.index, false, &mut self.attachment),
            None => Ok(()),
        }
    }

    /// Makes the calling thread the one that takes this replica's turns. When it dies, the kernel
    /// marks that in the programs' memory before it tears the process down, and `alive` answers no
    /// more. [`Dataplane::attach`] does the same.
    ///
    /// # Errors
    /// The kernel has no robust futexes.
    pub fn take_turns_here(&self) -> io::Result<()> {
        self.host.memory().take_turns_here()
    }

    /// Runs the loaded programs on given packets, by BPF_PROG_TEST_RUN.
    #[must_use]
    pub fn runner(&self) -> Runner {
        Runner {
            loaded: Arc::clone(&self.loaded),
        }
    }

    /// How the programs are attached.
    #[must_use]
    #[inline]
    pub fn attachment(&self) -> &Attachment {
        &self.attachment
    }

    /// The whole requests whose programs are loaded, and attached if they need a hook of their own.
    #[must_use]
    pub fn requests(&self) -> Requests {
        Requests {
            writes: self.loaded.orders(),
            ..self.host.requests()
        }
    }

    /// Whether no IPsec policy covers the traffic with this client. Programs would bypass it.
    #[must_use]
    pub fn may_answer(&self, client: SocketAddr) -> bool {
        match (&self.policies, self.address()) {
            (Some(policies), Some(own)) => !policies.covered_lately(own, client),
            _ => true,
        }
    }

    /// Readable (level-triggered) when the kernel has a record that shouldn't wait; then call
    /// [`Dataplane::take_stored`].
    #[must_use]
    pub fn ring(&self) -> BorrowedFd<'_> {
        self.ring.as_fd()
    }

    /// One of these is readable when interfaces, routes, neighbours or IPsec policies changed; then
    /// call [`Dataplane::on_netlink`], before sending anything.
    pub fn netlink(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        std::iter::once(self.neighbours.fd()).chain(self.policies.as_ref().map(Policies::fd))
    }

    /// Takes the changes of interfaces, routes, neighbours and IPsec policies.
    pub fn on_netlink(&mut self) {
        if self.policies.as_ref().is_some_and(Policies::changed) {
            self.follow_policies();
        }
        match self.neighbours.update() {
            Ok(Changed::Nothing) => {}
            Ok(Changed::Neighbours) => self.write_targets(false),
            Ok(Changed::Routes) => {
                self.follow_interface();
                self.write_targets(false);
            }
            Err(error) => {
                tracing::warn!(%error, "can't watch routes and neighbours; broadcast keeps the last MAC addresses")
            }
        }
    }

    /// Keeps the neighbour entries fresh. Call it about once a second.
    pub fn refresh_neighbours(&mut self) {
        if self.broadcast
            && self.ipsec.is_none()
            && let Err(error) = self.neighbours.refresh()
        {
            tracing::debug!(%error, "a neighbour can't be refreshed just now");
        }
    }

    /// The copies go to other replicas from now on. The programs' own list of members is in their
    /// blocks: [`Host::set_members`].
    pub fn set_members(&mut self, members: Members, replicas: &[SocketAddr]) {
        (self.members, self.peers) = (members, peers(replicas));
        self.replicas = replicas.to_vec();
        self.follow_policies();
        if let Err(error) = self.neighbours.set_peers(self.address(), replicas) {
            tracing::warn!(%error, "can't look up the next hops of the new members");
        }
        self.write_targets(true);
        self.refresh_neighbours();
    }

    /// The replica's own address.
    fn address(&self) -> Option<SocketAddr> {
        self.replicas.get(self.members.own().index()).copied()
    }

    fn write_targets(&mut self, all: bool) {
        let none = std::iter::repeat(None);
        for (index, mac) in self.neighbours.macs().chain(none).take(PEERS).enumerate() {
            if mac == self.macs[index] && !all {
                continue;
            }
            self.macs[index] = mac;
            let word = mac.map_or(0, |mac| mac_word(mac) | TARGET_RESOLVED);
            self.host.memory().write_target(
                index,
                &Target {
                    mac: word,
                    peer: self.peers[index],
                },
            );
        }
    }

    /// User space's half of the fast path, on the programs' maps.
    #[inline]
    pub fn host_mut(&mut self) -> &mut Host<Maps> {
        &mut self.host
    }

    /// Takes one stored Prepare (the whole message, header first) from the ring into `message`;
    /// false if there is none at present.
    ///
    /// # Panics
    /// The ring holds a record that none of our programs writes: memory is corrupt, and going on
    /// could lose acknowledged ops.
    #[inline]
    pub fn take_stored(&mut self, message: &mut Vec<u8>) -> bool {
        while let Some(record) = self.ring.next() {
            if let Some(bytes) = self.host.message(&record) {
                message.clear();
                message.extend_from_slice(bytes);
                return true;
            }
        }
        false
    }

    /// Takes one record from the ring as a program wrote it, front first and unchecked; false if
    /// there is none at present. For comparisons, with maps that were
    /// [restored](Dataplane::restore).
    #[inline]
    pub fn take_record(&mut self, record: &mut Vec<u8>) -> bool {
        let Some(next) = self.ring.next() else {
            return false;
        };
        record.clear();
        record.extend_from_slice(&next);
        true
    }

    /// Whether the ring holds a record (perhaps not yet submitted).
    #[must_use]
    #[inline]
    pub fn ring_has_record(&self) -> bool {
        self.host.memory().ring_has_record()
    }

    /// A copy of all shared memory, for tests and for reports of defects. It is consistent only
    /// while no program and no thread writes.
    #[must_use]
    pub fn image(&self) -> Image {
        self.host.memory().image()
    }

    /// Restores the shared memory from an image, except for the ring, which only programs write.
    /// For tests and measurements; no program may be running meanwhile.
    ///
    /// # Panics
    /// The image is of maps of another size.
    pub fn restore(&mut self, image: &Image) {
        self.host.memory().restore(image);
    }

    /// The backup to send one packet with `FLAG_BROADCAST` to. The kernel copies it to every backup
    /// whose neighbour is known and whose path is open; the backups appended to `plain` need a packet of
    /// their own. None: send one to each backup.
    #[inline]
    pub fn carrier(&mut self, plain: &mut Vec<ReplicaId>) -> Option<ReplicaId> {
        if !self.broadcast || self.ipsec.is_some() {
            return None;
        }
        let has_next_hop = |backup: ReplicaId| self.macs[backup.index()].is_some();
        self.host
            .carrier(self.members.others(), has_next_hop, plain)
    }

    /// All counters.
    ///
    /// # Errors
    /// The kernel refuses to read the map.
    pub fn counters(&self) -> io::Result<Vec<Counter>> {
        let cpus = self.counters.get(&0, 0).map_err(io::Error::other)?;
        Ok(Counters::NAMES
            .iter()
            .enumerate()
            .map(|(at, &(program, name))| Counter {
                program,
                name,
                value: cpus.iter().map(|cpu| cpu[at]).fold(0, u64::wrapping_add),
            })
            .collect())
    }
}

/// Runs loaded programs on given packets; may be used from several threads.
#[derive(Clone)]
pub struct Runner {
    loaded: Arc<Loaded>,
}

impl Runner {
    /// Runs an XDP program (`dispatch`, `prepare`, `prepare_ok`, `alive`) or `broadcast` on an
    /// Ethernet frame. Returns the verdict and the frame afterwards.
    ///
    /// # Errors
    /// The program isn't loaded or the kernel doesn't run it.
    pub fn run(&self, program: &str, frame: &[u8]) -> io::Result<(u32, Vec<u8>)> {
        let ran = self.loaded.run(program, frame, 1)?;
        Ok((ran.verdict, ran.frame))
    }

    /// As [`Runner::run`], but `repeat` times (at least once) on one copy of the frame: each run
    /// gets the frame as the one before left it. The time is the mean of the runs.
    ///
    /// # Errors
    /// As [`Runner::run`].
    pub fn measure(&self, program: &str, frame: &[u8], repeat: u32) -> io::Result<Ran> {
        self.loaded.run(program, frame, repeat.max(1))
    }

    /// The size of a loaded program.
    ///
    /// # Errors
    /// The program isn't loaded, or the kernel doesn't tell its size.
    pub fn size(&self, program: &str) -> io::Result<Size> {
        self.loaded.size(program)
    }
}

/// The result of a test run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ran {
    /// The last run's return value.
    pub verdict: u32,
    /// The frame after the last run.
    pub frame: Vec<u8>,
    /// Mean time of a run.
    pub time: Duration,
}

/// The size of a loaded program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Instructions as the kernel runs them, including those that it inlines.
    pub instructions: u32,
    /// Bytes of machine code; 0 without a JIT compiler.
    pub native_bytes: u32,
    /// Instructions that the verifier followed.
    pub verified: u32,
}

impl std::fmt::Debug for Runner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Runner")
    }
}

impl std::fmt::Debug for Dataplane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dataplane")
            .field("host", &self.host)
            .field("attachment", &self.attachment)
            .finish_non_exhaustive()
    }
}
