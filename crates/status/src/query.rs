//! Asks all replicas at once for their status, and waits a bounded time: for people, and for a
//! replica that is about to leave.

mod health;

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use electrode_client::Resolver;
use electrode_client::datagrams::Datagrams;
use electrode_vr::{GroupId, Nonce};
use electrode_wire::{ClientKey, Envelope, Key, Packet, decode, encode};

use crate::report::StatusReport;

pub use health::Health;

/// One replica's reply to a status request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Answer {
    /// Its index.
    pub index: usize,
    /// Its address.
    pub address: String,
    /// Whether it votes. A replica that doesn't isn't needed for a quorum.
    pub votes: bool,
    /// The report, or why there is none.
    pub report: Result<StatusReport, String>,
}

impl Answer {
    /// The reply of the voter with this index.
    #[must_use]
    pub fn new(index: usize, address: &str, report: Result<StatusReport, String>) -> Answer {
        Answer {
            index,
            address: address.to_owned(),
            votes: true,
            report,
        }
    }
}

/// The reason why a replica without an address has no report.
pub(crate) const UNRESOLVED: &str = "its name doesn't resolve";

/// Questions to each replica within the patience: the first may get lost.
const ROUNDS: u32 = 2;

/// Asks all replicas. Returns one answer per address, in order. An address with port 0 stands for
/// `replica none`, and has no answer.
///
/// Without `key`, the reports of a group that encrypts have only [their public part](StatusReport::needs_key).
///
/// # Errors
/// No socket can be opened.
pub fn ask(
    addresses: &[SocketAddr],
    key: Option<&ClientKey>,
    patience: Duration,
) -> io::Result<Vec<Answer>> {
    let listed = (0..)
        .zip(addresses)
        .filter(|(_, address)| address.port() != 0);
    let has_replicas = !addresses.is_empty();
    let (indexes, addresses): (Vec<usize>, Vec<SocketAddr>) = listed.unzip();
    let Some(first) = addresses.first() else {
        if has_replicas {
            // No name resolves. Callers repeat their requests, and rely on a silent group for the pause.
            std::thread::sleep(patience);
        }
        return Ok(Vec::new());
    };
    let mut socket = Datagrams::towards(*first)?.with_status_key(key.cloned());
    let no_answer = format!("no reply in {} ms", patience.as_millis());
    let mut reports: Vec<_> = addresses.iter().map(|_| Err(no_answer.clone())).collect();
    for _ in 0..ROUNDS {
        let silent: Vec<usize> = (0..addresses.len())
            .filter(|index| reports[*index].is_err())
            .collect();
        let asked: Vec<SocketAddr> = silent.iter().map(|index| addresses[*index]).collect();
        let until = Instant::now() + patience / ROUNDS;
        exchange(&mut socket, &asked, until, |at, report| {
            reports[silent[at]] = report;
        })?;
    }
    let answers = indexes.into_iter().zip(addresses.iter().zip(reports));
    let answers =
        answers.map(|(index, (address, report))| Answer::new(index, &address.to_string(), report));
    Ok(answers.collect())
}

/// Asks all members of the group that has replicas at these addresses. If its members have changed
/// since, those that answer know the others.
///
/// # Errors
/// No socket can be opened.
pub fn ask_group(
    addresses: &[SocketAddr],
    key: Option<&ClientKey>,
    patience: Duration,
) -> io::Result<Vec<Answer>> {
    let answers = ask(addresses, key, patience)?;
    let reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
    // A member whose name doesn't resolve has no address either.
    let gaps = addresses.iter().any(|address| address.port() == 0);
    let newest = reports.max_by_key(|report| report.epoch);
    let Some(newest) = newest.filter(|newest| newest.epoch > 0 || gaps) else {
        return Ok(answers);
    };
    let mut members = newest.members();
    for (_, listed, _) in &mut members {
        // The configuration may reach a member at another address than its own.
        let mut configured = answers.iter().filter(|answer| {
            let report = answer.report.as_ref();
            report.is_ok_and(|it| it.group == newest.group && it.address == listed.to_string())
        });
        *listed = configured
            .find_map(|it| it.address.parse().ok())
            .unwrap_or(*listed);
    }
    ask_at(members, key, patience)
}

/// Completes the result of [`ask_group`]. While no replica reports the members, each one whose name
/// doesn't resolve is added as a replica that is down.
#[must_use]
pub fn with_unresolved(mut answers: Vec<Answer>, resolver: &Resolver) -> Vec<Answer> {
    if answers.iter().any(|answer| answer.report.is_ok()) {
        return answers;
    }
    for index in resolver.unresolved() {
        if answers.iter().all(|answer| answer.index != index) {
            let name = resolver.config().replicas[index].to_string();
            let why = format!("{UNRESOLVED}; a new group's replicas reply only once all names do");
            answers.push(Answer::new(index, &name, Err(why)));
        }
    }
    answers.sort_by_key(|answer| answer.index);
    answers
}

/// Asks all members of the group that this report tells of, one that was removed aside.
///
/// # Errors
/// No socket can be opened.
pub fn ask_members(
    report: &StatusReport,
    key: Option<&ClientKey>,
    patience: Duration,
) -> io::Result<Vec<Answer>> {
    ask_at(report.members(), key, patience)
}

fn ask_at(
    members: Vec<(usize, SocketAddr, bool)>,
    key: Option<&ClientKey>,
    patience: Duration,
) -> io::Result<Vec<Answer>> {
    let addresses: Vec<SocketAddr> = members.iter().map(|member| member.1).collect();
    let mut answers = ask(&addresses, key, patience)?;
    for (answer, (index, _, votes)) in answers.iter_mut().zip(members) {
        (answer.index, answer.votes) = (index, votes);
    }
    Ok(answers)
}

/// Asks each of these replicas once. Until then, `answered` gets every answer as it comes, with the
/// replica's place in the list: a report, or why there is none. Answers to earlier questions don't
/// count: they show a state of the past.
///
/// # Errors
/// The socket can't receive.
pub fn exchange(
    socket: &mut Datagrams,
    replicas: &[SocketAddr],
    until: Instant,
    mut answered: impl FnMut(usize, Result<StatusReport, String>),
) -> io::Result<()> {
    let nonce = Nonce(RandomState::new().build_hasher().finish());
    let envelope = Envelope::of_client(GroupId(0));
    let cookie = electrode_wire::Cookie(0);
    let mut question = Vec::new();
    let packet = Packet::StatusRequest { nonce, cookie };
    encode(&envelope, &Key::UNKEYED, &packet, &mut question);
    let mut missing: Vec<bool> = vec![true; replicas.len()];
    for (index, replica) in replicas.iter().enumerate() {
        // A replica that doesn't run may refuse the datagram.
        if let Err(error) = socket.send_to(&question, *replica) {
            answered(index, Err(error.to_string()));
        }
    }
    while missing.contains(&true) {
        let Some((message, source)) = socket.receive(until)? else {
            break;
        };
        let from =
            |address: &SocketAddr| (address.ip(), address.port()) == (source.ip(), source.port());
        let Some(index) = replicas.iter().position(from) else {
            continue;
        };
        let report = match decode(&message, &Key::UNKEYED) {
            Ok((_, Packet::StatusReply { nonce: to, body })) if to == nonce => {
                serde_json::from_slice(&body)
                    .map_err(|error| format!("its reply has another version ({error})"))
            }
            Ok(_) => continue,
            Err(error) => Err(format!("its reply can't be decoded: {error}")),
        };
        missing[index] = report.is_err();
        answered(index, report);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;
    use std::thread;

    #[test]
    fn who_answers_is_told_from_who_does_not() {
        let replica = UdpSocket::bind("127.0.0.1:0").unwrap();
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let addresses = [replica.local_addr().unwrap(), silent.local_addr().unwrap()];
        let answering = thread::spawn(move || {
            let mut buffer = [0; 2048];
            let (length, from) = replica.recv_from(&mut buffer).unwrap();
            let Ok((_, Packet::StatusRequest { nonce, .. })) =
                decode(&buffer[..length], &Key::UNKEYED)
            else {
                panic!("not a status request");
            };
            let envelope = Envelope {
                group: GroupId(1),
                epoch: 0,
                sender: 0,
                flags: 0,
            };
            let report = StatusReport {
                commit: 7,
                ..StatusReport::default()
            };
            let mut reply = Vec::new();
            // An answer to an older question doesn't count.
            for (nonce, commit) in [(Nonce(nonce.0 ^ 1), 6), (nonce, 7)] {
                let body = serde_json::to_vec(&StatusReport {
                    commit,
                    ..report.clone()
                })
                .unwrap();
                encode(
                    &envelope,
                    &Key::UNKEYED,
                    &Packet::StatusReply { nonce, body },
                    &mut reply,
                );
                replica.send_to(&reply, from).unwrap();
            }
        });
        let answers = ask(&addresses, None, Duration::from_millis(200)).unwrap();
        answering.join().unwrap();
        assert_eq!(answers[0].report.as_ref().unwrap().commit, 7);
        assert_eq!(
            answers[1].report.as_ref().unwrap_err(),
            "no reply in 200 ms"
        );
    }
}
