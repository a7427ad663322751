//! Runs the interpreter, rbpf, and other builds in the kernel beside our XDP programs there. The
//! others get every frame that a test gives to ours, with the same maps. They must give the same
//! results: verdict, frame, maps, ring records, counters and copies (clang's leave through the same
//! device as ours).

use std::collections::BTreeMap;
use std::sync::OnceLock;

use bpf_asm::engine::{EngineKind, rbpf};
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::{Input, Output, OutputKind, SkbInput, XdpInput};
use bpf_asm::program::Program;
use electrode_dataplane::{Dataplane, Image, Programs, Requests};
use electrode_fastpath::abi::delegation::{Delegated, LastOrdered};
use electrode_fastpath::abi::{Heard, RECORD_NOTICE, RecordHeader, STALE_INTERVAL_NS, Shared};
use electrode_fastpath::counters::Counters;
use electrode_fastpath::programs::{IngressHook, Jump, NAMES, build_interpreted};
use nix::time::{ClockId, clock_gettime};

use crate::twin::{Build, Twin};

/// The word of [`Shared`] that holds a time.
const STALE_PASSED: usize = core::mem::offset_of!(Shared, stale_passed) / 8;

/// The same in [`Delegated`].
const SENT: usize =
    (core::mem::offset_of!(Delegated, last) + core::mem::offset_of!(LastOrdered, sent)) / 8;

/// Runs of one group that the others follow in a full run. A few tests fill a ring by tens of thousands; the rest
/// need far fewer.
const FOLLOWED_RUNS: u64 = 2_500;

/// The programs in the other engines.
pub(crate) struct Shadow {
    /// Runs that they will still follow.
    left: u64,
    others: [Other; 2],
    twins: Vec<Compiled>,
}

/// Another build of the programs.
struct Compiled {
    twin: Option<Twin>,
    /// As [`Other::taken`].
    taken: Vec<Vec<u8>>,
    /// Counters after the last run.
    counters: BTreeMap<(&'static str, &'static str), u64>,
}

/// The programs in one other engine.
struct Other {
    engine: EngineKind,
    harness: Harness,
    /// Messages whose records user space has taken, oldest first.
    taken: Vec<Vec<u8>>,
}

/// The result of a run.
struct Ran {
    verdict: u32,
    packet: Vec<u8>,
    copies: Vec<Vec<u8>>,
}

/// The state that must agree, before and after a run.
struct Moment {
    image: Image,
    counters: BTreeMap<(&'static str, &'static str), u64>,
}

impl Shadow {
    pub(crate) fn new(programs: Programs, requests: Requests) -> Shadow {
        static BUILT: OnceLock<[Program; NAMES.len()]> = OnceLock::new();
        let built = BUILT.get_or_init(|| {
            NAMES.map(|name| {
                build_interpreted(name, IngressHook::Xdp)
                    .expect("a program")
                    .expect("it builds")
            })
        });
        let other = |engine| Other::new(engine, requests.jumps(programs), built.clone());
        // The programs for whole requests have no twins in C.
        let in_c = (requests == Requests::NONE).then_some(Programs {
            // A test may run clang's `broadcast` without having loaded ours.
            broadcast: programs.broadcast || !(programs.prepare || programs.prepare_ok),
            ..programs
        });
        Shadow {
            left: electrode_testkit::cases(FOLLOWED_RUNS),
            others: [other(EngineKind::Interpreter), other(EngineKind::Rbpf)],
            twins: [Build::Clang, Build::Tc]
                .into_iter()
                .filter_map(|build| Twin::borrow(build, in_c?))
                .map(Compiled::new)
                .collect(),
        }
    }

    pub(crate) fn follow_in_full(&mut self) {
        self.left = FOLLOWED_RUNS;
    }

    pub(crate) fn stop(&mut self) {
        self.left = 0;
    }

    /// Whether the next run will be compared, as all earlier ones were.
    pub(crate) fn is_following(&self) -> bool {
        self.left > 0
    }

    /// Runs `dispatch` by `kernel` and in the other engines, and compares the results.
    pub(crate) fn xdp(
        &mut self,
        dataplane: &Dataplane,
        frame: &[u8],
        kernel: impl FnOnce() -> (u32, Vec<u8>),
    ) -> (u32, Vec<u8>) {
        let input = XdpInput::new(frame).into();
        self.compare(dataplane, "dispatch", (frame, input), kernel)
            .0
    }

    /// The same for `broadcast`. Also returns the copies that the other engines sent, which must
    /// agree.
    pub(crate) fn broadcast(
        &mut self,
        dataplane: &Dataplane,
        frame: &[u8],
        kernel: impl FnOnce() -> (u32, Vec<u8>),
    ) -> ((u32, Vec<u8>), Vec<Vec<u8>>) {
        let input = SkbInput::new(frame).into();
        self.compare(dataplane, "broadcast", (frame, input), kernel)
    }

    /// The same for `order`.
    pub(crate) fn order(
        &mut self,
        dataplane: &Dataplane,
        frame: &[u8],
        kernel: impl FnOnce() -> (u32, Vec<u8>),
    ) -> (u32, Vec<u8>) {
        let input = SkbInput::new(frame).into();
        self.compare(dataplane, "order", (frame, input), kernel).0
    }

    /// Asserts that the messages just taken from the kernel's ring are also in the others' rings.
    pub(crate) fn drained(&mut self, dataplane: &Dataplane, messages: &[Vec<u8>]) {
        if self.left == 0 {
            return;
        }
        for other in &mut self.others {
            other.take(&dataplane.image());
            let from = other.taken.len().checked_sub(messages.len());
            let from = from.expect("as many records as in the kernel");
            let same = other.taken[from..] == *messages;
            assert!(same, "records in the rings of kernel and {}", other.engine);
            other.taken.clear();
        }
        for twin in &mut self.twins {
            twin.take(&dataplane.image());
            assert!(twin.taken == messages, "records in the ring of a twin");
            twin.taken.clear();
        }
    }

    fn compare(
        &mut self,
        dataplane: &Dataplane,
        program: &str,
        (frame, input): (&[u8], Input),
        kernel: impl FnOnce() -> (u32, Vec<u8>),
    ) -> ((u32, Vec<u8>), Vec<Vec<u8>>) {
        let Some(left) = self.left.checked_sub(1) else {
            return (kernel(), Vec::new());
        };
        self.left = left;
        let before = Moment::of_kernel(dataplane);
        let now = monotonic_ns();
        let ran = kernel();
        let after = Moment::of_kernel(dataplane);
        // The kernel ran a little later than `now`. If the time mattered, the program has stored
        // it.
        let stale_passed = after.image.shared[STALE_PASSED];
        let now = if stale_passed == before.image.shared[STALE_PASSED] {
            now
        } else {
            stale_passed
        };
        let sent = after.image.delegated.get(SENT).copied();
        let now = sent
            .filter(|sent| *sent != before.image.delegated[SENT])
            .unwrap_or(now);
        for twin in &mut self.twins {
            twin.compare(program, frame, (&ran, now), (&before, &after));
        }
        let mut copies: Option<Vec<Vec<u8>>> = None;
        for other in &mut self.others {
            let engine = other.engine;
            other.take(&before.image);
            restore(&other.harness, &before.image);
            let counters = other.counters();
            other.harness.machine().set_time_ns(now);
            let theirs = other.run(program, input.clone());
            assert_eq!(
                (theirs.verdict, &theirs.packet),
                (ran.0, &ran.1),
                "verdict and frame of {program}: {engine}, kernel"
            );
            assert_eq!(
                timeless(other.image(sent.is_some()), &before.image),
                timeless(after.image.clone(), &before.image),
                "maps after {program}: {engine}, kernel"
            );
            assert_eq!(
                moved(&counters, &other.counters()),
                moved(&before.counters, &after.counters),
                "counters of {program}: {engine}, kernel"
            );
            let copies = copies.get_or_insert_with(|| theirs.copies.clone());
            assert!(*copies == theirs.copies, "copies of {program}: {engine}");
        }
        (ran, copies.unwrap_or_default())
    }
}

impl Compiled {
    fn new(twin: Twin) -> Compiled {
        Compiled {
            counters: counters_of(&twin.dataplane),
            twin: Some(twin),
            taken: Vec::new(),
        }
    }

    fn twin(&mut self) -> &mut Twin {
        self.twin.as_mut().expect("it is given back at the end")
    }

    /// Takes the records that user space has taken from our programs' ring.
    fn take(&mut self, image: &Image) {
        let mut taken = self.twin().image().ring[1];
        while taken < image.ring[1] {
            let mut record = Vec::new();
            if self.twin().dataplane.take_record(&mut record) {
                self.taken.extend(message(&record));
            }
            let after = self.twin().image().ring[1];
            assert!(after > taken, "our programs' ring had more than a twin's");
            taken = after;
        }
        assert_eq!(taken, image.ring[1], "taken of a twin's ring, and of ours");
    }

    fn compare(
        &mut self,
        program: &str,
        frame: &[u8],
        (ran, began_ns): (&(u32, Vec<u8>), u64),
        (before, after): (&Moment, &Moment),
    ) {
        self.take(&before.image);
        let twin = self.twin();
        twin.dataplane.restore(&before.image);
        let Some(theirs) = twin.run(program, frame) else {
            return;
        };
        let build = twin.build;
        // The verdict on a message of an older view depends on the time. If the interval ended
        // between the two runs, both are right.
        let passes = before.image.shared[STALE_PASSED].wrapping_add(STALE_INTERVAL_NS);
        if (began_ns..=monotonic_ns()).contains(&passes) {
            self.counters = counters_of(&twin.dataplane);
            return;
        }
        assert_eq!(
            theirs, *ran,
            "verdict and frame of {program}: {build:?}, ours"
        );
        assert_eq!(
            timeless(twin.image(), &before.image),
            timeless(after.image.clone(), &before.image),
            "maps after {program}: {build:?}, ours"
        );
        let counters = counters_of(&twin.dataplane);
        assert_eq!(
            moved(&self.counters, &counters),
            moved(&before.counters, &after.counters),
            "counters of {program}: {build:?}, ours"
        );
        self.counters = counters;
    }
}

impl Drop for Compiled {
    fn drop(&mut self) {
        // After a failure the ring may hold anything, so the next test loads the programs again.
        if let Some(twin) = self.twin.take()
            && !std::thread::panicking()
        {
            twin.give_back();
        }
    }
}

/// The message in a record; None for a notice.
fn message(record: &[u8]) -> Option<Vec<u8>> {
    const FRONT: usize = size_of::<RecordHeader>();
    let word = |at: usize| u64::from_le_bytes(record[at..at + 8].try_into().expect("8 bytes"));
    (word(0) != RECORD_NOTICE).then(|| record[FRONT..FRONT + word(8) as usize].to_vec())
}

/// Gives the harness's maps this content.
pub(crate) fn restore(harness: &Harness, image: &Image) {
    for (name, words) in [
        ("shared", &image.shared),
        ("slots", &image.slots),
        ("heard", &image.heard),
        ("targets", &image.targets),
        ("delegated", &image.delegated),
    ] {
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        let map = harness.map(name).expect("a map");
        map.write(0, &bytes).expect("its memory");
    }
}

fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("a clock");
    now.tv_sec() as u64 * 1_000_000_000 + now.tv_nsec() as u64
}

impl Other {
    fn new(
        engine: EngineKind,
        jumps: impl Iterator<Item = (Jump, &'static str)>,
        built: [Program; NAMES.len()],
    ) -> Other {
        let harness = Harness::new(built).expect("the machine takes the programs");
        for (index, name) in jumps {
            let placed = harness.jump("programs", index as u32, name);
            placed.expect("a place");
        }
        Other {
            engine,
            harness,
            taken: Vec::new(),
        }
    }

    fn run(&self, program: &str, input: Input) -> Ran {
        let packets = |outputs: Vec<Output>| {
            let clones = outputs
                .into_iter()
                .filter(|it| it.kind == OutputKind::Clone);
            clones.map(|output| output.packet)
        };
        if self.engine == EngineKind::Rbpf {
            let id = self.harness.program(program).expect("a program");
            let ran = rbpf::run(self.harness.machine(), id, input);
            let ran = ran.unwrap_or_else(|error| panic!("{error}"));
            return Ran {
                verdict: ran.verdict,
                packet: ran.packet,
                copies: packets(ran.outputs).collect(),
            };
        }
        let ran = self.harness.run(program, input);
        let ran = ran.unwrap_or_else(|fault| panic!("{fault}"));
        Ran {
            verdict: ran.verdict,
            packet: ran.packet,
            copies: packets(ran.outputs).collect(),
        }
    }

    /// Takes the records that user space has taken from the kernel's ring.
    fn take(&mut self, image: &Image) {
        let ring = self.harness.map("ring").expect("a ring");
        while ring.ring_positions().expect("a ring").1 < image.ring[1] {
            let before = ring.ring_positions().expect("a ring").1;
            if let Some(record) = ring.consume().expect("a ring") {
                self.taken.extend(message(&record.bytes));
            }
            let after = ring.ring_positions().expect("a ring").1;
            assert!(after > before, "the kernel's ring had more");
        }
        assert_eq!(ring.ring_positions().expect("a ring").1, image.ring[1]);
    }

    fn image(&self, delegates: bool) -> Image {
        let words = |name: &str| {
            let map = self.harness.map(name).expect("a map");
            let bytes = map.def().value_size as usize * map.def().max_entries as usize;
            let memory = map.read(0, bytes).expect("its memory");
            memory
                .as_chunks()
                .0
                .iter()
                .map(|word| u64::from_le_bytes(*word))
                .collect()
        };
        let ring = self.harness.map("ring").expect("a ring");
        let (producer, consumer) = ring.ring_positions().expect("a ring");
        Image {
            shared: words("shared"),
            slots: words("slots"),
            heard: words("heard"),
            targets: words("targets"),
            delegated: if delegates {
                words("delegated")
            } else {
                Vec::new()
            },
            ring: [producer, consumer],
        }
    }

    fn counters(&self) -> BTreeMap<(&'static str, &'static str), u64> {
        let map = self.harness.map("counters").expect("a map");
        let names = Counters::NAMES.iter().copied();
        let value = |at: usize| map.load_u64(8 * at).expect("a counter");
        (0..)
            .map(value)
            .zip(names)
            .map(|(value, name)| (name, value))
            .collect()
    }
}

impl Moment {
    fn of_kernel(dataplane: &Dataplane) -> Moment {
        Moment {
            image: dataplane.image(),
            counters: counters_of(dataplane),
        }
    }
}

fn counters_of(dataplane: &Dataplane) -> BTreeMap<(&'static str, &'static str), u64> {
    let counters = dataplane.counters().expect("the counters can be read");
    counters
        .into_iter()
        .map(|counter| ((counter.program, counter.name), counter.value))
        .collect()
}

/// The image, with each time replaced by 1 if it has changed and 0 if not, since two runs never
/// have the same time.
fn timeless(mut image: Image, before: &Image) -> Image {
    let shared = &mut image.shared[STALE_PASSED];
    *shared = u64::from(*shared != before.shared[STALE_PASSED]);
    for (at, word) in image
        .heard
        .iter_mut()
        .enumerate()
        .step_by(size_of::<Heard>() / 8)
    {
        *word = u64::from(*word != before.heard[at]);
    }
    image
}

fn moved(
    before: &BTreeMap<(&'static str, &'static str), u64>,
    after: &BTreeMap<(&'static str, &'static str), u64>,
) -> BTreeMap<(&'static str, &'static str), u64> {
    let differences = after.iter().map(|(name, value)| {
        let before = before.get(name).copied().unwrap_or(0);
        (*name, value - before)
    });
    differences.filter(|(_, by)| *by > 0).collect()
}
