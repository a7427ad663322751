//! A TC program that aya has loaded runs on a netkit device. aya can't attach it there, so this
//! test makes the system call.

use std::net::UdpSocket;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::process::Command;

use aya::programs::SchedClassifier;
use bpf_asm::builder::{NETKIT_DROP, NETKIT_NEXT, NETKIT_PASS, classifier};
use electrode_testkit::{require_root, skip};
use nix::libc;

use crate::examples::attached::{in_own_network, loaded};

const BPF_LINK_CREATE: libc::c_long = 28;
const BPF_NETKIT_PRIMARY: u32 = 54;
/// The bytes of the Ethernet, IPv4 and UDP headers.
const HEADERS: u32 = 42;

fn ip(arguments: &str) -> bool {
    let output = Command::new("ip").args(arguments.split(' ')).output();
    output.unwrap().status.success()
}

#[allow(unsafe_code)]
fn attach(program: &SchedClassifier, interface: &str) -> OwnedFd {
    let program = program.fd().unwrap().as_fd().as_raw_fd().cast_unsigned();
    let index = nix::net::if_::if_nametoindex(interface).unwrap();
    let request = [program, index, BPF_NETKIT_PRIMARY, 0];
    let (address, bytes) = (request.as_ptr(), size_of_val(&request));
    // SAFETY: the kernel reads only the request, and returns a descriptor that nothing else owns.
    unsafe {
        let link = libc::syscall(libc::SYS_bpf, BPF_LINK_CREATE, address, bytes);
        assert!(link >= 0, "{}", std::io::Error::last_os_error());
        OwnedFd::from_raw_fd(link as i32)
    }
}

/// The packets that a device of this thread's network has received.
fn received(interface: &str) -> u64 {
    let devices = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap();
    let (_, counters) = devices.split_once(&format!("{interface}:")).unwrap();
    counters.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[test]
fn a_tc_program_decides_what_passes_a_netkit_device() {
    if !require_root() {
        return;
    }
    let mut has_netkit = false;
    in_own_network(|| {
        has_netkit = ip("link add primary type netkit");
        if !has_netkit {
            return;
        }
        let program = classifier("by_length", |f| {
            f.if_(f.len().eq(HEADERS + 1), || f.ret(NETKIT_PASS));
            f.if_(f.len().eq(HEADERS + 2), || f.ret(NETKIT_NEXT));
            f.ret(NETKIT_DROP);
        });
        let mut ebpf = loaded(program.unwrap()).unwrap();
        let program = ebpf.program_mut("by_length").unwrap();
        let program: &mut SchedClassifier = program.try_into().unwrap();
        program.load().unwrap();
        let _link = attach(program, "primary");
        assert!(ip("address add 192.0.2.1/24 dev primary"));
        assert!(ip("link set primary up") && ip("link set nk0 up"));
        let socket = UdpSocket::bind("192.0.2.1:0").unwrap();
        let passed = [1, 2, 3].map(|len| {
            let before = received("nk0");
            socket.send_to(&[0; 3][..len], "192.0.2.2:9").unwrap();
            received("nk0") - before
        });
        assert_eq!(passed, [1, 1, 0]);
    });
    if !has_netkit {
        skip("this kernel has no netkit devices");
    }
}
