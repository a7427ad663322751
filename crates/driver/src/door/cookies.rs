//! Cookies show that a client receives at the address that it sends from (transport.md,
//! "Authentication"). The replica keeps no state for them.
//!
//! A cookie is a hash of the address and of the time, by a secret of this process. A client that
//! brings one got it at that address lately. Any other client gets a cookie and nothing else, in a
//! packet no longer than its question.

use std::hash::Hasher;
use std::net::{IpAddr, SocketAddr};

use electrode_vr::rules::{Rule, kept};
use electrode_wire::{Cookie, Question, encode_challenge};
use siphasher::sip::SipHasher24;

use super::{Door, Received};

/// A cookie holds for this long, in nanoseconds, and up to as long again: about two minutes.
const SLOT: u64 = 1 << 37;

/// The secret by which cookies are made: random, and of this process alone. `Debug` doesn't print
/// it.
#[derive(Clone, Copy)]
pub struct Secret(pub [u8; 16]);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Secret {
    /// A seed for hash tables, which tells nothing of the secret.
    pub(super) fn seed(&self) -> u64 {
        SipHasher24::new_with_key(&self.0).hash(b"seed")
    }

    fn cookie(&self, source: SocketAddr, slot: u64) -> Cookie {
        let mut hasher = SipHasher24::new_with_key(&self.0);
        hasher.write_u64(slot);
        hasher.write_u16(source.port());
        match source.ip().to_canonical() {
            IpAddr::V4(ip) => hasher.write_u32(ip.to_bits()),
            IpAddr::V6(ip) => hasher.write(&ip.octets()),
        }
        // 0 stands for no cookie.
        Cookie(hasher.finish().max(1))
    }
}

impl Door {
    /// Whether this cookie was sent to `source` lately.
    pub(super) fn is_proven(&mut self, source: SocketAddr, cookie: Cookie) -> bool {
        let slot = self.now.0 / SLOT;
        // All requests of a pack bring the same cookie.
        if self.proven == Some((source, cookie, slot)) {
            return true;
        }
        let was_sent = |slot| self.secret.cookie(source, slot) == cookie;
        let fresh = was_sent(slot) || slot.checked_sub(1).is_some_and(was_sent);
        self.proven = fresh.then_some((source, cookie, slot));
        fresh || !kept(Rule::CookieChecked)
    }

    /// The Challenge to an address that hasn't shown that it receives. Its flags say whether the question
    /// may have come in a pack. Then the Challenge may leave in one, so that strangers get no more
    /// datagrams than came from them.
    pub(super) fn challenge(&self, question: Question, source: SocketAddr, flags: u8) -> Received {
        let cookie = self.secret.cookie(source, self.now.0 / SLOT);
        let flags = if kept(Rule::ChallengesCoalesced) {
            flags
        } else {
            0
        };
        let mut message = Vec::new();
        encode_challenge(&self.envelope(flags), question, cookie, &mut message);
        Received::Unproven { source, message }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::{ClientId, Epoch, Nonce, ReplicaId, RequestNumber, Start, Time, Token};
    use electrode_wire::pack::join;
    use electrode_wire::{
        CLIENT, Envelope, FLAG_PACKS, Key, Packet, decode_challenge, encode, encode_request,
    };

    use super::*;

    const SOURCE: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9);

    fn door() -> Door {
        let start = Start::New;
        let secret = Secret([7; 16]);
        let epoch = Epoch::first([SOURCE]);
        Door::new(ReplicaId(0), Key::UNKEYED, secret, &epoch, start)
    }

    fn ask(cookie: Cookie) -> (Question, Vec<u8>) {
        let question = Question {
            client: ClientId(1),
            token: Token(2),
            request: RequestNumber(3),
        };
        let mut bytes = Vec::new();
        encode_request(&envelope(), question, cookie, b"", &mut bytes);
        (question, bytes)
    }

    fn envelope() -> Envelope {
        Envelope {
            group: electrode_vr::GroupId(0),
            epoch: 0,
            sender: CLIENT,
            flags: 0,
        }
    }

    fn challenged(door: &mut Door, bytes: &[u8], source: SocketAddr) -> Option<(Question, Cookie)> {
        match door.open(bytes, Some(source)).unwrap() {
            Received::Unproven { message, .. } => {
                assert!(message.len() <= bytes.len(), "no longer than the question");
                let (_, question, cookie) = decode_challenge(&message).unwrap();
                Some((question, cookie))
            }
            _ => None,
        }
    }

    #[test]
    fn who_brings_the_cookie_that_it_was_sent_is_let_in_for_a_while() {
        let mut door = door();
        let (question, bytes) = ask(Cookie(0));
        let (repeated, cookie) = challenged(&mut door, &bytes, SOURCE).unwrap();
        assert_eq!(repeated, question);
        let (_, bytes) = ask(cookie);
        assert_eq!(challenged(&mut door, &bytes, SOURCE), None);
        door.set_now(Time(2 * SLOT - 1));
        assert_eq!(challenged(&mut door, &bytes, SOURCE), None);
        door.set_now(Time(2 * SLOT));
        assert!(challenged(&mut door, &bytes, SOURCE).is_some());
    }

    #[test]
    fn a_cookie_is_of_one_address_and_port() {
        let mut door = door();
        let (_, cookie) = challenged(&mut door, &ask(Cookie(0)).1, SOURCE).unwrap();
        let (_, bytes) = ask(cookie);
        for other in ["127.0.0.2:9", "127.0.0.1:8", "[::1]:9"] {
            let other = other.parse().unwrap();
            assert_eq!(challenged(&mut door, &bytes, SOURCE), None);
            assert!(challenged(&mut door, &bytes, other).is_some(), "{other}");
        }
    }

    #[test]
    fn a_question_of_status_is_answered_to_who_has_shown_that_it_receives() {
        let mut door = door();
        let mut bytes = Vec::new();
        let nonce = Nonce(5);
        let mut ask = |cookie| {
            let packet = Packet::StatusRequest { nonce, cookie };
            encode(&envelope(), &Key::UNKEYED, &packet, &mut bytes);
            bytes.clone()
        };
        let (question, cookie) = challenged(&mut door, &ask(Cookie(0)), SOURCE).unwrap();
        assert_eq!(question.client, ClientId(5));
        assert_eq!(challenged(&mut door, &ask(cookie), SOURCE), None);
    }

    #[test]
    fn strangers_who_send_a_pack_get_one_datagram_back() {
        let mut door = door();
        let envelope = Envelope {
            flags: FLAG_PACKS,
            ..envelope()
        };
        let mut status = Vec::new();
        let packet = Packet::StatusRequest {
            nonce: Nonce(5),
            cookie: Cookie(0),
        };
        encode(&envelope, &Key::UNKEYED, &packet, &mut status);
        let mut request = Vec::new();
        encode_request(&envelope, Question::default(), Cookie(0), b"", &mut request);
        let mut answer = Vec::new();
        for question in [status, request] {
            match door.open(&question, Some(SOURCE)).unwrap() {
                Received::Unproven { message, .. } if answer.is_empty() => answer = message,
                Received::Unproven { message, .. } => assert!(join(&mut answer, &message)),
                other => panic!("{other:?}"),
            }
        }
    }
}
