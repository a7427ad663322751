use std::net::SocketAddr;
use std::sync::Arc;

use electrode_vr::message::Commit;
use electrode_vr::{
    Entry, Epoch, GroupId, LifeSign, Message, OpNumber, Prepare, ReplicaId, Reply, RequestNumber,
    Start, Token, UnixTime, View,
};
use electrode_wire::{
    CLIENT, ClientKey, ClientKeys, Cookie, Envelope, Key, Salts, decode_challenge, encode_request,
    open_reply,
};

use super::*;
use crate::{Received, ReplyTo, Secret};

const KEY: Key = Key([7; 16]);
const WEB: &str = "web 0123456789abcdef0123456789abcdef";
const TEXT: &[u8] = b"nobody's business";

fn address(index: u8) -> SocketAddr {
    ([10, 0, 0, index + 1], 7000).into()
}

fn door(index: u8, is_required: bool) -> Door {
    let epoch = Epoch::first((0..3).map(address));
    let mut door = Door::new(
        ReplicaId(index),
        KEY,
        Secret([index; 16]),
        &epoch,
        Start::New,
    );
    door.join(GroupId(5));
    if is_required {
        assert!(door.require_encryption());
        door.refuse_cleartext_clients();
    }
    door
}

fn prepare() -> Prepare {
    Prepare {
        view: View(0),
        sign: LifeSign(1),
        first: OpNumber(1),
        commit: OpNumber(0),
        entries: vec![Entry {
            client: ClientId(1),
            request: RequestNumber(1),
            time: UnixTime(1),
            op: TEXT.into(),
        }],
    }
}

fn encoded(from: &Door, message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    from.encode_message(0, message, &mut bytes);
    bytes
}

fn shows_text(bytes: &[u8]) -> bool {
    bytes.windows(TEXT.len()).any(|it| it == TEXT)
}

#[test]
fn a_replica_follows_a_peer_that_encrypts_and_nothing_turns_it_back() {
    let commit = Message::Commit(Commit {
        view: View(0),
        commit: OpNumber(0),
        sign: LifeSign(1),
    });
    for message in [Message::Prepare(prepare()), commit] {
        let (mut required, mut follower) = (door(0, true), door(1, false));
        let (clear, encrypted) = (
            encoded(&door(2, false), &message),
            encoded(&required, &message),
        );
        assert_eq!(
            required.open(&clear, Some(address(2))),
            Err(Refusal::Cleartext)
        );
        assert!(follower.open(&encrypted, Some(address(2))).is_err());
        assert_eq!(
            follower.encryption(),
            Encryption::Off,
            "it came from another address"
        );
        assert!(follower.open(&encrypted, Some(address(0))).is_ok());
        assert!(follower.open(&clear, Some(address(2))).is_ok());
        assert_eq!(follower.encryption(), Encryption::Optional);
        let (answer, from) = (encoded(&follower, &message), ReplicaId(1));
        assert!(!shows_text(&answer));
        assert_eq!(
            required.open(&answer, Some(address(1))),
            Ok(Received::Message { from, message })
        );
    }
}

#[test]
fn an_outsider_can_read_its_reply_whichever_side_encrypts() {
    let message = Message::Prepare(prepare());
    for (outsider_encrypts, member_encrypts) in [(false, false), (true, false), (true, true)] {
        let mut removed = door(0, outsider_encrypts);
        let mut member = door(1, member_encrypts);
        let before = member.encryption();
        let sent = encoded(&removed, &message);
        assert!(member.open(&sent, Some(address(9))).is_err());
        let outsider = member.take_outsider().unwrap();
        let reply = member.encode_for(&outsider, &message);
        assert_eq!(shows_text(&reply), !outsider_encrypts);
        assert!(removed.open(&reply, Some(address(1))).is_ok());
        assert_eq!(member.encryption(), before);
    }
}

#[test]
fn a_body_in_cleartext_is_refused_with_the_check_of_an_encrypted_one() {
    let (primary, mut backup) = (door(0, true), door(1, true));
    let (key, mut bytes) = (primary.signing_keys().own, Vec::new());
    let message = Message::Prepare(prepare());
    electrode_wire::encode_message(&primary.envelope(0), &key, &message, &mut bytes);
    assert!(shows_text(&bytes));
    assert_eq!(
        backup.open(&bytes, Some(address(0))),
        Err(Refusal::Cleartext)
    );
}

#[test]
fn a_record_of_the_ring_opens_after_its_key_is_gone_but_a_datagram_does_not() {
    let (record, mut backup) = (
        encoded(&door(0, true), &Message::Prepare(prepare())),
        door(1, true),
    );
    backup.set_keys(Key([8; 16]).into());
    backup.set_keys(Key([8; 16]).into());
    (9..40).for_each(|byte| backup.set_keys(Key([byte; 16]).into()));
    assert_eq!(backup.stored(&record).unwrap(), Some(prepare()));
    assert!(backup.open(&record, Some(address(0))).is_err());
}

#[test]
fn an_encrypted_prepare_leaves_in_slices_once_however_late_it_is_repeated() {
    let mut primary = door(0, true);
    let mut is_sliced = |op| {
        primary
            .copied_packets(4000, (View(0), OpNumber(op), OpNumber(op)))
            .is_some()
    };
    assert!((1..10_000).all(&mut is_sliced));
    assert!(!is_sliced(1) && !is_sliced(9999));
}

/// Asks with a cookie.
fn ask(door: &mut Door, key: Option<&ClientKey>, question: Question) -> Result<Received, Refusal> {
    let envelope = Envelope {
        group: GroupId(5),
        epoch: 0,
        sender: CLIENT,
        flags: 0,
    };
    let mut send = |cookie| {
        let mut bytes = Vec::new();
        encode_request(&envelope, question, cookie, TEXT, &mut bytes);
        key.inspect(|key| key.protect(&mut bytes));
        assert_eq!(shows_text(&bytes), !key.is_some_and(ClientKey::encrypts));
        door.open(&bytes, Some(address(9)))
    };
    let Received::Unproven { message, .. } = send(Cookie(0))? else {
        panic!("no challenge");
    };
    send(decode_challenge(&message).unwrap().2)
}

fn answer(door: &Door, question: Question) -> Vec<u8> {
    let (reply, mut bytes) = (&Reply::Done(TEXT.into()), Vec::new());
    door.encode_reply(
        ReplyTo {
            question,
            view: View(0),
            reply,
            packs: false,
            op: None,
        },
        &mut bytes,
    );
    bytes
}

#[test]
fn only_clients_that_encrypt_are_served_and_no_reply_falls_back_to_cleartext() {
    let mut door = door(0, true);
    door.set_client_keys(Some(Arc::new(
        ClientKeys::parse(&format!("anyone\n{WEB}")).unwrap(),
    )));
    let clear = ClientKey::parse(WEB).unwrap();
    let cipher = Cipher::new(*clear.key(), &Salts::new([3; 16])).unwrap();
    let web = clear.clone().with_cipher(cipher);
    let question = Question {
        client: ClientId(4),
        token: Token(5),
        request: RequestNumber(6),
    };
    for key in [None, Some(&clear)] {
        assert_eq!(ask(&mut door, key, question), Err(Refusal::Cleartext));
    }
    assert!(
        matches!(ask(&mut door, Some(&web), question), Ok(Received::Request { op, .. }) if *op == *TEXT)
    );
    let reply = answer(&door, question);
    assert!(!shows_text(&reply) && open_reply(Some(&web), &reply, &mut Vec::new()).is_ok());
    door.set_client_keys(None);
    assert!(!shows_text(&answer(&door, question)), "its key is gone");
    assert_eq!(
        ask(&mut door, Some(&web), question),
        Err(Refusal::NoClientKey)
    );

    // A question for the members names the token of an admin request that is still to be answered.
    let admin = Question {
        client: ClientId::GROUP,
        ..question
    };
    let members = Question {
        request: RequestNumber(RequestNumber::READS),
        ..admin
    };
    assert_eq!(ask(&mut door, None, admin), Err(Refusal::Cleartext));
    assert!(ask(&mut door, None, members).is_ok());
    assert!(shows_text(&answer(&door, members)) && !shows_text(&answer(&door, admin)));
}
