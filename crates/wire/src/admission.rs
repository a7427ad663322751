//! Admits datagrams (protocol.md, rule 16). A datagram has to be whole, of this version and this
//! group, and from the sender that it names. Any other is refused and counted by reason, and the
//! latest of each reason can be shown to people.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::header::{CLIENT, FLAG_CLIENT};
use crate::{DecodeError, Envelope, Packet};
use electrode_vr::{GroupId, Message, ReplicaId};

/// Why a datagram was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Not a whole, undamaged message of our version and key.
    Undecodable(DecodeError),
    /// A replica or client of another group.
    WrongGroup {
        /// The sender's group.
        theirs: GroupId,
        /// This replica's group.
        ours: GroupId,
        /// The sender.
        sender: u8,
    },
    /// This replica doesn't know its group yet, and the sender is a step ahead: ordinary while a
    /// group starts.
    NoGroupYet {
        /// The sender.
        sender: u8,
    },
    /// Says it is from a replica, but doesn't come from that replica's address.
    WrongSource {
        /// The replica that it names.
        sender: u8,
    },
    /// Somebody wants other members, and doesn't know the group's key.
    NoKey,
    /// A client without a key, or with one that isn't known, and the group wants keys.
    NoClientKey,
    /// The message isn't encrypted, and this replica requires that.
    Cleartext,
    /// A kind that replicas don't receive.
    NotForReplicas,
    /// Two parts of one message contradict each other.
    PartsContradict,
    /// A message in more pieces than any honest sender cuts.
    TooManyPieces,
    /// Status was asked for more often than it is answered.
    TooOften,
    /// The datagram has no source, so it can't be answered.
    NoSource,
}

impl Refusal {
    /// The reason's name in status and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Refusal::Undecodable(error) => match error {
                DecodeError::TooShort(_) => "too_short",
                DecodeError::WrongMagic(_) => "not_electrode",
                DecodeError::WrongVersion(_) => "wrong_version",
                DecodeError::WrongLength { .. } | DecodeError::TooLong(_) => "wrong_length",
                DecodeError::WrongCheck => "bad_check",
                DecodeError::WrongSender(_) => "wrong_sender",
                _ => "malformed",
            },
            Refusal::WrongGroup { .. } => "wrong_group",
            Refusal::NoGroupYet { .. } => "no_group_yet",
            Refusal::WrongSource { .. } => "wrong_source",
            Refusal::NoKey => "no_key",
            Refusal::NoClientKey => "no_client_key",
            Refusal::Cleartext => "cleartext",
            Refusal::NotForReplicas => "not_for_replicas",
            Refusal::PartsContradict => "parts_contradict",
            Refusal::TooManyPieces => "parts_too_many",
            Refusal::TooOften => "status_too_often",
            Refusal::NoSource => "no_source",
        }
    }

    /// Whether it means that something is wrong, not only that this replica isn't ready.
    #[must_use]
    pub fn is_alarming(self) -> bool {
        !matches!(self, Refusal::NoGroupYet { .. })
    }

    /// Describes the refusal for people.
    #[must_use]
    pub fn describe(self, source: Option<SocketAddr>) -> String {
        let source = source.map_or_else(|| "nowhere".to_owned(), |source| source.to_string());
        let what = match self {
            Refusal::Undecodable(error) => &error.to_string(),
            Refusal::WrongGroup {
                theirs,
                ours,
                sender,
            } => &format!(
                "{} of group {:016x}, but this is group {:016x}",
                who(sender),
                theirs.0,
                ours.0
            ),
            Refusal::NoGroupYet { sender } => {
                &format!("replica {sender} knows its group, this one not yet")
            }
            Refusal::WrongSource { sender } => &format!(
                "claims to be replica {sender}, which the configuration has at another address"
            ),
            Refusal::NoKey => "an admin request without the group key",
            Refusal::NoClientKey => "a client without a key that this replica knows",
            Refusal::Cleartext => {
                "not encrypted; the sender's configuration needs the line `encrypt`"
            }
            Refusal::NotForReplicas => "a message that only clients receive",
            Refusal::PartsContradict => "two fragments of one message contradict each other",
            Refusal::TooManyPieces => "a message with too many fragments",
            Refusal::TooOften => "too many status requests",
            Refusal::NoSource => return "a datagram without a source".to_owned(),
        };
        format!("from {source}: {what}")
    }
}

fn who(sender: u8) -> String {
    if sender == crate::CLIENT {
        "a client".to_owned()
    } else {
        format!("replica {sender}")
    }
}

/// The refusals so far: how often by reason, and the latest of each.
#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<&'static str, (u64, Refused)>);

type Refused = Option<(Refusal, Option<SocketAddr>)>;

impl Refusals {
    /// Counts one refusal. Returns true when it is the first of its reason.
    pub fn count(&mut self, refusal: Refusal, source: Option<SocketAddr>) -> bool {
        let (count, latest) = self.0.entry(refusal.name()).or_default();
        *count += 1;
        *latest = Some((refusal, source));
        *count == 1
    }

    /// How often by reason.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.0
            .iter()
            .map(|(name, (count, _))| ((*name).to_owned(), *count))
            .collect()
    }

    /// One line per reason: the latest.
    #[must_use]
    pub fn notices(&self) -> Vec<String> {
        let latest = self
            .0
            .iter()
            .filter_map(|(name, (_, latest))| Some((name, (*latest)?)))
            .filter(|(_, (refusal, _))| refusal.is_alarming());
        latest
            .map(|(name, (refusal, source))| format!("{name}: {}", refusal.describe(source)))
            .collect()
    }
}

/// Whether a decoded packet may reach the core of the replica `own` of `group`.
///
/// # Errors
/// The reason for the refusal.
pub fn admit(
    envelope: &Envelope,
    packet: &Packet,
    source: SocketAddr,
    own: ReplicaId,
    group: GroupId,
    replicas: &[SocketAddr],
) -> Result<(), Refusal> {
    match packet {
        Packet::Message(message) => {
            from_its_address(envelope, source, own, replicas)?;
            let first_start = matches!(
                message,
                Message::Hello(_)
                    | Message::HelloOk(_)
                    | Message::Bootstrap(_)
                    | Message::NewEpoch(_)
            );
            let unknown = envelope.group == GroupId(0) || group == GroupId(0);
            let fits = if unknown {
                first_start
            } else {
                envelope.group == group
            };
            if fits {
                Ok(())
            } else {
                Err(wrong_group(envelope, group))
            }
        }
        Packet::Request { .. } | Packet::StatusRequest { .. } => {
            of_a_client_of_this_group(envelope, group)
        }
        Packet::Reply { .. } | Packet::Challenge { .. } | Packet::StatusReply { .. } => {
            Err(Refusal::NotForReplicas)
        }
    }
}

/// The same for a part of a message, or a question for missing parts. The message itself is
/// admitted when it is whole.
///
/// # Errors
/// The reason for the refusal.
pub fn admit_part(
    envelope: &Envelope,
    source: SocketAddr,
    own: ReplicaId,
    group: GroupId,
    replicas: &[SocketAddr],
) -> Result<(), Refusal> {
    if envelope.flags & FLAG_CLIENT != 0 {
        // This is a part of another replica's answer to a client.
        if envelope.sender != CLIENT {
            return Err(Refusal::NotForReplicas);
        }
        return of_a_client_of_this_group(envelope, group);
    }
    from_its_address(envelope, source, own, replicas)?;
    if envelope.group == group && group != GroupId(0) {
        Ok(())
    } else {
        Err(wrong_group(envelope, group))
    }
}

fn from_its_address(
    envelope: &Envelope,
    source: SocketAddr,
    own: ReplicaId,
    replicas: &[SocketAddr],
) -> Result<(), Refusal> {
    let sender = envelope.sender;
    let known = replicas
        .get(usize::from(sender))
        .filter(|_| sender != own.0);
    // IPv6's scope and flow label don't identify the sender.
    if known.is_some_and(|known| (known.ip(), known.port()) == (source.ip(), source.port())) {
        Ok(())
    } else {
        Err(Refusal::WrongSource { sender })
    }
}

fn of_a_client_of_this_group(envelope: &Envelope, group: GroupId) -> Result<(), Refusal> {
    if envelope.group == GroupId(0) || group == GroupId(0) || envelope.group == group {
        Ok(())
    } else {
        Err(wrong_group(envelope, group))
    }
}

fn wrong_group(envelope: &Envelope, ours: GroupId) -> Refusal {
    let (theirs, sender) = (envelope.group, envelope.sender);
    if ours == GroupId(0) {
        Refusal::NoGroupYet { sender }
    } else {
        Refusal::WrongGroup {
            theirs,
            ours,
            sender,
        }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::message::{Commit, Hello};

    use super::*;
    use electrode_vr::{Nonce, OpNumber, View};

    const OWN: GroupId = GroupId(5);

    fn replicas() -> Vec<SocketAddr> {
        (0..3)
            .map(|index| SocketAddr::from(([10, 0, 0, index], 7000)))
            .collect()
    }

    fn envelope(group: u64, sender: u8) -> Envelope {
        Envelope {
            group: GroupId(group),
            epoch: 0,
            sender,
            flags: 0,
        }
    }

    fn commit() -> Packet {
        Packet::Message(Message::Commit(Commit {
            sign: electrode_vr::LifeSign(0),
            view: View(0),
            commit: OpNumber(0),
        }))
    }

    fn hello() -> Packet {
        Packet::Message(Message::Hello(Hello {
            nonce: Nonce(1),
            group: GroupId(0),
            terms: electrode_vr::Terms::default(),
        }))
    }

    fn check(
        envelope: &Envelope,
        packet: &Packet,
        from: usize,
        group: GroupId,
    ) -> Result<(), &'static str> {
        let replicas = replicas();
        admit(
            envelope,
            packet,
            replicas[from],
            ReplicaId(0),
            group,
            &replicas,
        )
        .map_err(Refusal::name)
    }

    #[test]
    fn a_peer_is_known_by_its_address() {
        assert_eq!(check(&envelope(5, 1), &commit(), 1, OWN), Ok(()));
        assert_eq!(
            check(&envelope(5, 1), &commit(), 2, OWN),
            Err("wrong_source")
        );
        assert_eq!(
            check(&envelope(5, 0), &commit(), 0, OWN),
            Err("wrong_source"),
            "our own echo"
        );
        assert_eq!(
            check(&envelope(5, 3), &commit(), 1, OWN),
            Err("wrong_source"),
            "beyond the group"
        );
    }

    #[test]
    fn rule_16_only_the_first_start_speaks_without_a_group() {
        assert_eq!(
            check(&envelope(6, 1), &commit(), 1, OWN),
            Err("wrong_group")
        );
        assert_eq!(
            check(&envelope(0, 1), &commit(), 1, OWN),
            Err("wrong_group")
        );
        assert_eq!(
            check(&envelope(5, 1), &commit(), 1, GroupId(0)),
            Err("no_group_yet")
        );
        assert_eq!(check(&envelope(0, 1), &hello(), 1, OWN), Ok(()));
        assert_eq!(check(&envelope(6, 1), &hello(), 1, GroupId(0)), Ok(()));
        assert_eq!(check(&envelope(6, 1), &hello(), 1, OWN), Err("wrong_group"));
    }

    #[test]
    fn clients_need_no_group_but_may_not_name_another() {
        let status = Packet::StatusRequest {
            nonce: Nonce(1),
            cookie: crate::Cookie(0),
        };
        for (group, expected) in [(0, Ok(())), (5, Ok(())), (6, Err("wrong_group"))] {
            assert_eq!(
                check(&envelope(group, crate::CLIENT), &status, 2, OWN),
                expected
            );
        }
        let reply = Packet::StatusReply {
            nonce: Nonce(1),
            body: Vec::new(),
        };
        assert_eq!(
            check(&envelope(5, 1), &reply, 1, OWN),
            Err("not_for_replicas")
        );
    }

    #[test]
    fn rule_16_refusals_are_counted_and_the_latest_is_named() {
        let mut refusals = Refusals::default();
        let source = Some(replicas()[2]);
        assert!(refusals.count(
            Refusal::WrongGroup {
                theirs: GroupId(9),
                ours: OWN,
                sender: 1
            },
            source
        ));
        assert!(!refusals.count(
            Refusal::WrongGroup {
                theirs: GroupId(10),
                ours: OWN,
                sender: 2
            },
            source
        ));
        assert_eq!(
            refusals.counts(),
            BTreeMap::from([("wrong_group".to_owned(), 2)])
        );
        let expected = "wrong_group: from 10.0.0.2:7000: replica 2 of group 000000000000000a, but this is group 0000000000000005";
        assert_eq!(refusals.notices(), [expected]);
    }
}
