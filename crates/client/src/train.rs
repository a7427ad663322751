//! Sends a train of packs ([`electrode_wire::pack`]) by UDP segmentation offload (`UDP_SEGMENT` in
//! udp(7)). Routing, filters and the receiver's wake-up are then paid once for all its datagrams.

use std::io::IoSlice;
use std::os::fd::{AsFd, AsRawFd};

use electrode_wire::pack::{PACK_BYTES, datagrams};
use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg};

/// Sends a train without waiting; `to` is `None` for a connected socket. `outcome` gets each pack,
/// and whether the kernel took it.
pub fn send_train(
    socket: impl AsFd,
    to: Option<&SockaddrStorage>,
    train: &[u8],
    mut outcome: impl FnMut(&[u8], Result<(), Errno>),
) {
    let send = |bytes: &[u8], control: &[ControlMessage<'_>]| {
        let (fd, bytes) = (socket.as_fd().as_raw_fd(), [IoSlice::new(bytes)]);
        sendmsg(fd, &bytes, control, MsgFlags::MSG_DONTWAIT, to).map(drop)
    };
    let together = send(
        train,
        &[ControlMessage::UdpGsoSegments(&(PACK_BYTES as u16))],
    );
    for pack in datagrams(train) {
        match together {
            // The route has no segmentation: it has IPsec, a small MTU, or a device that computes no
            // checksums (`udp_send_skb` in net/ipv4/udp.c).
            Err(Errno::EIO | Errno::EINVAL | Errno::EMSGSIZE) => outcome(pack, send(pack, &[])),
            _ => outcome(pack, together),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::time::Duration;

    use electrode_vr::GroupId;
    use electrode_wire::{CLIENT, Cookie, Envelope, FLAG_PACKS, Question, encode_request};

    use super::*;

    #[test]
    fn each_pack_arrives_as_a_datagram_also_where_the_kernel_refuses_the_train() {
        let envelope = Envelope {
            group: GroupId(1),
            epoch: 0,
            sender: CLIENT,
            flags: FLAG_PACKS,
        };
        let pack = |number| {
            let mut pack = Vec::new();
            encode_request(
                &envelope,
                Question::default(),
                Cookie(number),
                b"",
                &mut pack,
            );
            pack.resize(PACK_BYTES, 0);
            pack
        };
        // 56 packs are more than an IP packet can have.
        for (local, packs) in [("127.0.0.1:0", 3), ("[::1]:0", 3), ("127.0.0.1:0", 56)] {
            let [sender, receiver] = [local; 2].map(|at| UdpSocket::bind(at).unwrap());
            receiver
                .set_read_timeout(Some(Duration::from_secs(30)))
                .unwrap();
            let to = SockaddrStorage::from(receiver.local_addr().unwrap());
            let train: Vec<u8> = (0..packs).flat_map(pack).collect();
            let mut arrived = 0;
            send_train(&sender, Some(&to), &train, |_, outcome| {
                assert_eq!(outcome, Ok(()));
                let mut buffer = [0; 2 * PACK_BYTES];
                let length = receiver.recv(&mut buffer).unwrap();
                assert_eq!(buffer[..length], pack(arrived));
                arrived += 1;
            });
            assert_eq!(arrived, packs);
        }
    }
}
