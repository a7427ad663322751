//! A firewall rule of one machine. It filters what passes the network stack, as netfilter does, and so
//! no packet that a program takes or sends.

use std::net::SocketAddr;

use crate::frame::parse;
use crate::plan::MS;

/// The nanoseconds after which the programs have to obey a rule too (fast-path.md, R18).
pub(crate) const OBEYED_IN: u64 = 1000 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chain {
    Input,
    Output,
}

/// Drops all datagrams from or to one address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DropRule {
    pub(crate) chain: Chain,
    pub(crate) peer: SocketAddr,
    /// When it was added, on the machine's clock.
    pub(crate) since: u64,
}

impl DropRule {
    pub(crate) fn matches(&self, chain: Chain, frame: &[u8]) -> bool {
        chain == self.chain
            && parse(frame).is_ok_and(|datagram| match chain {
                Chain::Input => datagram.source == self.peer,
                Chain::Output => datagram.destination == self.peer,
            })
    }

    /// Whether no program may take or send this frame any more.
    pub(crate) fn binds_programs(&self, chain: Chain, frame: &[u8], now: u64) -> bool {
        now >= self.since + OBEYED_IN && self.matches(chain, frame)
    }
}
