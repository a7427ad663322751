//! Bad links, observed by a receiver that knows which datagrams were sent.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use electrode_lab::{FaultCounts, Faults, Host, HostFaults, Lab, root_or_skip};
use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;

const PACKETS: u64 = 3000;

/// So many datagrams fit into every queue on their way, also with their duplicates. A socket of
/// Linux 6.1 has room for 49, since each takes a page behind XDP.
const BURST: u64 = 20;

/// How long a datagram may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Bytes of a datagram, which repeats its own number.
const SIZE: usize = 256;

/// The numbered datagrams that a receiver got.
#[derive(Debug, Default)]
struct Seen {
    intact: Vec<u64>,
    damaged: u64,
}

impl Seen {
    /// Takes the datagrams that have arrived.
    fn read(&mut self, receiver: &UdpSocket) {
        let mut buffer = [0; 2 * SIZE];
        while let Ok(length) = receiver.recv(&mut buffer) {
            let (words, _) = buffer[..length].as_chunks();
            if length == SIZE && words.iter().all(|word| *word == words[0]) {
                self.intact.push(u64::from_le_bytes(words[0]));
            } else {
                self.damaged += 1;
            }
        }
    }

    /// Number of datagrams that arrived after one with a higher number.
    fn overtaken(&self) -> u64 {
        let mut highest = 0;
        let mut overtaken = 0;
        for &number in &self.intact {
            overtaken += u64::from(number < highest);
            highest = highest.max(number);
        }
        overtaken
    }

    fn distinct(&self) -> u64 {
        let mut numbers = self.intact.clone();
        numbers.sort_unstable();
        numbers.dedup();
        numbers.len() as u64
    }
}

/// A socket that sends from one host, and the one that receives on the other.
fn sockets(from: &Host, to: &Host, ipv6: bool) -> (UdpSocket, UdpSocket) {
    let [sender, receiver] = [from, to].map(|host| {
        let ip = if ipv6 { host.ipv6().into() } else { host.ip() };
        host.in_namespace(|| UdpSocket::bind((ip, 0)).unwrap())
            .unwrap()
    });
    (sender, receiver)
}

/// Sends a mark until it arrives. Earlier datagrams have left the link's queues then.
fn settle((sender, receiver): &(UdpSocket, UdpSocket), number: u64) {
    // One damaged bit can't make this mark of an earlier one.
    let mark = number.to_le_bytes().repeat(2);
    let again = Duration::from_millis(50);
    receiver.set_read_timeout(Some(again)).unwrap();
    let give_up = Instant::now() + PATIENCE;
    let mut buffer = [0; SIZE];
    while Instant::now() < give_up {
        sender
            .send_to(&mark, receiver.local_addr().unwrap())
            .unwrap();
        while let Ok(length) = receiver.recv(&mut buffer) {
            if buffer[..length] == mark {
                return;
            }
        }
    }
    panic!("mark {number} doesn't arrive");
}

/// Waits until the injector has sent all frames that it held on their way to this host.
fn wait_for_held(host: &Host) {
    let give_up = Instant::now() + PATIENCE;
    while host.fault_counts().unwrap().held > 0 {
        assert!(Instant::now() < give_up, "held frames aren't sent");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Sends numbered datagrams one by one, and reads those that arrive. The link's queues are short, and
/// so is the queue that waits for a neighbour's address. So the sender waits for the link after each
/// burst, however long that takes.
fn exchange(from: &Host, to: &Host, ipv6: bool) -> Seen {
    stay_on_one_processor();
    let (sender, receiver) = sockets(from, to, ipv6);
    let target = receiver.local_addr().unwrap();
    receiver.set_nonblocking(true).unwrap();
    let marks = sockets(from, to, ipv6);
    settle(&marks, 0);
    let mut seen = Seen::default();
    for number in 1..=PACKETS {
        let datagram = number.to_le_bytes().repeat(SIZE / 8);
        sender.send_to(&datagram, target).unwrap();
        if number % BURST == 0 {
            settle(&marks, number);
            wait_for_held(to);
            seen.read(&receiver);
        }
    }
    // The last mark may have overtaken the last datagram.
    settle(&marks, PACKETS + 1);
    seen.read(&receiver);
    seen
}

/// Each processor has a queue of received packets, so a sender that moves may overtake itself.
fn stay_on_one_processor() {
    let mut processors = CpuSet::new();
    processors.set(sched_getcpu().unwrap()).unwrap();
    sched_setaffinity(Pid::from_raw(0), &processors).unwrap();
}

fn two_hosts() -> Option<(Lab, Host, Host)> {
    if !root_or_skip("bad links") {
        return None;
    }
    let lab = Lab::new("faults").unwrap();
    let a = lab.host("a").unwrap();
    let b = lab.host("b").unwrap();
    Some((lab, a, b))
}

/// Whether `n` is roughly this share (in 1024ths) of all packets, within a factor of two.
fn about(n: u64, share: u32) -> bool {
    let expected = PACKETS * u64::from(share) / 1024;
    (expected / 2..=expected * 2).contains(&n)
}

#[test]
fn a_good_link_brings_everything_once_and_in_order() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    b.set_faults(Faults::default()).unwrap();
    for ipv6 in [false, true] {
        let seen = exchange(&a, &b, ipv6);
        assert_eq!(seen.intact, (1..=PACKETS).collect::<Vec<_>>());
        assert_eq!(seen.damaged, 0);
    }
    let counts = b.fault_counts().unwrap();
    let no_faults = FaultCounts {
        seen: counts.seen,
        ..FaultCounts::default()
    };
    assert!(
        counts.seen >= 2 * PACKETS && counts == no_faults,
        "{counts:?}"
    );
}

#[test]
fn the_share_that_is_to_be_dropped_is_missing() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    let drop = 100;
    let faults = Faults {
        drop,
        ..Faults::default()
    };
    b.set_faults(faults).unwrap();
    let seen = exchange(&a, &b, false);
    let lost = PACKETS - seen.distinct();
    assert!(about(lost, drop), "{lost}");
    assert!(b.fault_counts().unwrap().dropped >= lost);
    // The other direction is still good.
    assert_eq!(exchange(&b, &a, false).distinct(), PACKETS);
}

#[test]
fn the_share_that_is_to_be_duplicated_comes_twice() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    let duplicate = 100;
    let faults = Faults {
        duplicate,
        ..Faults::default()
    };
    b.set_faults(faults).unwrap();
    for ipv6 in [false, true] {
        let seen = exchange(&a, &b, ipv6);
        assert_eq!(seen.distinct(), PACKETS);
        let twice = seen.intact.len() as u64 - PACKETS;
        assert!(about(twice, duplicate), "{twice}");
    }
}

#[test]
fn the_share_that_is_to_be_reordered_is_overtaken_and_not_lost() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    let reorder = 100;
    let faults = Faults {
        reorder,
        ..Faults::default()
    };
    b.set_faults(faults).unwrap();
    for ipv6 in [false, true] {
        let seen = exchange(&a, &b, ipv6);
        let overtaken = seen.overtaken();
        assert!(about(overtaken, reorder), "{overtaken}");
        assert_eq!(seen.distinct(), PACKETS);
        assert_eq!(seen.intact.len() as u64, seen.distinct());
    }
}

#[test]
fn a_held_datagram_arrives_behind_a_packet_of_another_protocol() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    stay_on_one_processor();
    let link = sockets(&a, &b, true);
    settle(&link, 0);
    let (sender, receiver) = sockets(&a, &b, true);
    let everything = Faults {
        reorder: 1024,
        ..Faults::default()
    };
    b.set_faults_from(sender.local_addr().unwrap().port(), everything)
        .unwrap();
    sender
        .send_to(b"held", receiver.local_addr().unwrap())
        .unwrap();
    // No socket has this port, so the answer is ICMP's.
    receiver.send_to(b"?", (a.ipv6(), 9)).unwrap();
    receiver.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(receiver.recv(&mut [0; 8]).unwrap(), 4);
}

#[test]
fn the_share_that_is_to_be_damaged_arrives_damaged_or_not_at_all() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    let corrupt = 100;
    let faults = Faults {
        corrupt,
        ..Faults::default()
    };
    b.set_faults(faults).unwrap();
    let seen = exchange(&a, &b, false);
    let harmed = PACKETS - seen.distinct();
    assert!(about(harmed, corrupt), "{harmed}");
    assert!(seen.damaged > 0 && seen.damaged <= harmed, "{seen:?}");
    let counted = b.fault_counts().unwrap().corrupted;
    assert!(counted >= harmed, "{counted}");
}

#[test]
fn faults_from_a_port_spare_the_others() {
    let Some((_lab, a, b)) = two_hosts() else {
        return;
    };
    stay_on_one_processor();
    let everything = Faults {
        drop: 1024,
        ..Faults::default()
    };
    for ipv6 in [false, true] {
        let (hit, receiver) = sockets(&a, &b, ipv6);
        receiver.set_nonblocking(true).unwrap();
        let to = receiver.local_addr().unwrap();
        let marks = sockets(&a, &b, ipv6);
        let spared = &marks.0;
        settle(&marks, 0);
        let port = hit.local_addr().unwrap().port();
        b.set_faults_from(port, everything).unwrap();
        let mut seen = Vec::new();
        for _ in 0..BURST {
            hit.send_to(b"h", to).unwrap();
            spared.send_to(b"s", to).unwrap();
        }
        settle(&marks, 1);
        let mut buffer = [0; 8];
        while let Ok(length) = receiver.recv(&mut buffer) {
            seen.extend_from_slice(&buffer[..length]);
        }
        assert_eq!(seen, [b's'; BURST as usize]);
        b.set_faults(Faults::default()).unwrap();
    }
    assert_eq!(b.fault_counts().unwrap().dropped, 2 * BURST);
}
