//! The address from which each client session was last heard, within a bound.

use std::collections::HashMap;
use std::mem;
use std::net::SocketAddr;

use electrode_vr::{ClientId, Token};
use foldhash::fast::FixedState;

/// Sessions per generation; twice as many are remembered at most.
const GENERATION: usize = 8192;

/// A session, and the token that a request brought for it. A request with another token comes from
/// another client.
pub(crate) type Caller = (ClientId, Token);

/// What a session's last request showed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    /// Where it came from.
    pub(crate) address: SocketAddr,
    /// The number of the key that signed it; 0: none.
    pub(crate) key: u32,
    /// Whether it was encrypted, so that the answer has to be.
    pub(crate) encrypts: bool,
    /// Whether the answer may come in a pack.
    pub(crate) packs: bool,
    /// Whether the answer is to name the op's number.
    pub(crate) numbers: bool,
}

/// The addresses of sessions, in two generations. When the young one is full it becomes the old
/// one. Sessions of the old one that weren't heard meanwhile are forgotten. A forgotten client asks
/// again and is known again.
#[derive(Clone, Debug)]
pub(crate) struct Clients {
    young: HashMap<Caller, Known, FixedState>,
    old: HashMap<Caller, Known, FixedState>,
}

impl Clients {
    /// Clients choose their tokens, so the seed of the hash has to be a secret.
    pub(crate) fn new(seed: u64) -> Clients {
        let empty = || HashMap::with_hasher(FixedState::with_seed(seed));
        Clients {
            young: empty(),
            old: empty(),
        }
    }

    /// Replies to `client` go there from now.
    pub(crate) fn heard(&mut self, client: Caller, from: Known) {
        if let Some(known) = self.young.get_mut(&client) {
            *known = from;
            return;
        }
        if self.young.len() == GENERATION {
            mem::swap(&mut self.old, &mut self.young);
            self.young.clear();
        }
        self.young.insert(client, from);
    }

    /// Where `client` was last heard.
    pub(crate) fn known(&self, client: Caller) -> Option<Known> {
        self.young
            .get(&client)
            .or_else(|| self.old.get(&client))
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(client: u64) -> Caller {
        (ClientId(client), Token(7))
    }

    fn at(port: u16) -> Known {
        Known {
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            key: 0,
            encrypts: false,
            packs: false,
            numbers: false,
        }
    }

    #[test]
    fn the_last_source_counts() {
        let mut clients = Clients::new(7);
        clients.heard(caller(1), at(1));
        clients.heard(caller(1), at(2));
        assert_eq!(clients.known(caller(1)), Some(at(2)));
        assert_eq!(clients.known(caller(2)), None);
    }

    #[test]
    fn who_brings_another_token_gets_nobody_elses_replies() {
        let mut clients = Clients::new(7);
        clients.heard(caller(1), at(1));
        clients.heard((ClientId(1), Token(8)), at(2));
        assert_eq!(clients.known(caller(1)), Some(at(1)));
    }

    #[test]
    fn memory_is_bounded_and_the_busy_stay() {
        let mut clients = Clients::new(7);
        for other in 1..=10 * GENERATION as u64 {
            clients.heard(caller(0), at(9));
            clients.heard(caller(other), at(1));
        }
        assert!(clients.young.len() + clients.old.len() <= 2 * GENERATION);
        assert_eq!(clients.known(caller(0)), Some(at(9)));
        assert_eq!(clients.known(caller(1)), None);
    }
}
