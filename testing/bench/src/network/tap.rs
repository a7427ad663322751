//! A tap device that passes segmentation offloads, as a network card does.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;

use nix::errno::Errno;
use nix::libc;

/// Bytes of the virtio header in front of each frame.
pub(super) const HEADER: usize = 10;

/// Checksums, and segmentation of TCP over IPv4 and IPv6.
const TCP_OFFLOADS: libc::c_ulong = 0x07;

/// Segmentation of UDP, since Linux 6.2.
const UDP_OFFLOADS: libc::c_ulong = 0x60;

/// Makes the device `eth0` in the calling thread's namespace. It exists as long as the file.
pub(super) fn open() -> io::Result<File> {
    let mut options = File::options();
    let options = options
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK);
    let file = options.open("/dev/net/tun")?;
    // An `ifreq`: the name, and the flags behind it.
    let mut request = [0_u8; size_of::<libc::ifreq>()];
    request[..4].copy_from_slice(b"eth0");
    let flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as u16;
    request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());
    // SAFETY: the kernel reads and writes one `ifreq`, and `request` has that size.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) })?;
    // SAFETY: this request takes a number, and touches no memory.
    let offload = |flags: libc::c_ulong| {
        Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETOFFLOAD, flags) })
    };
    offload(TCP_OFFLOADS | UDP_OFFLOADS).or_else(|_| offload(TCP_OFFLOADS))?;
    Ok(file)
}
