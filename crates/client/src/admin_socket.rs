//! Sends the admin requests of tools that read from single replicas, and receives their replies.

use std::net::SocketAddr;
use std::time::Instant;

use electrode_vr::{ClientId, GroupId, GroupReply, RequestNumber, Token, Wish};
use electrode_wire::{Cookie, Envelope, Key, Question, ReplyRef, encode_request, peek, proof};

use crate::GroupKey;
use crate::datagrams::Datagrams;
use crate::membership::MembershipError;

/// The number of every request: none of a read.
const REQUEST: RequestNumber = RequestNumber(1);

/// A socket for the replicas of one group.
#[derive(Debug)]
pub struct AdminSocket {
    pub(crate) socket: Datagrams,
    key: Key,
    group: GroupId,
}

/// A replica's reply.
#[derive(Debug)]
pub struct AdminReply {
    /// The replica.
    pub from: SocketAddr,
    /// What [`AdminSocket::send`] returned for the request.
    pub token: Token,
    /// `None`: the replica's release doesn't know the request.
    pub reply: Option<GroupReply>,
}

impl AdminSocket {
    /// A socket for replicas of the same address family as this one.
    ///
    /// # Errors
    /// The kernel gives no socket, or this build can't encrypt.
    pub fn towards(
        replica: SocketAddr,
        group: GroupId,
        key: GroupKey,
    ) -> Result<AdminSocket, MembershipError> {
        Ok(AdminSocket {
            socket: Datagrams::towards(replica)?.with_key(key.encrypting()?),
            key: key.key,
            group,
        })
    }

    pub(crate) fn token_of(&self, wish: &Wish) -> Token {
        proof(&self.key, self.group, REQUEST, &wish.encode())
    }

    /// Sends a request once, and returns its token.
    pub fn send(&mut self, wish: &Wish, to: SocketAddr) -> Token {
        self.send_numbered(wish, REQUEST, to)
    }

    /// The same with a number, which gives a repeated request another token.
    pub fn send_numbered(&mut self, wish: &Wish, request: RequestNumber, to: SocketAddr) -> Token {
        let token = proof(&self.key, self.group, request, &wish.encode());
        let question = Question {
            client: ClientId::GROUP,
            token,
            request,
        };
        let envelope = Envelope::of_client(self.group);
        let mut message = Vec::new();
        encode_request(&envelope, question, Cookie(0), &wish.encode(), &mut message);
        // A replica that has ended may refuse the datagram. Then no answer comes.
        let _ = self.socket.send_to(&message, to);
        token
    }

    /// The next reply; `None` if there is none until then.
    ///
    /// # Errors
    /// The socket can't receive.
    pub fn receive(&mut self, until: Instant) -> Result<Option<AdminReply>, MembershipError> {
        while let Some((message, from)) = self.socket.receive(until)? {
            let mut clear = Vec::new();
            let Some(reply) = self.socket.reply(&message, &mut clear) else {
                continue;
            };
            let of_group = peek(&message).is_ok_and(|it| it.group.get() == self.group.0);
            if reply.question.client == ClientId::GROUP && of_group {
                let token = reply.question.token;
                let reply = match reply.reply {
                    ReplyRef::Done(bytes) => GroupReply::decode(bytes),
                    _ => None,
                };
                return Ok(Some(AdminReply { from, token, reply }));
            }
        }
        Ok(None)
    }
}
