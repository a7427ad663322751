use std::collections::BTreeSet;

use electrode_vr::message::{Commit, Prepare};
use electrode_vr::{
    ClientId, Entry, GroupId, LifeSign, Message, OpNumber, RequestNumber, UnixTime, View,
};

use super::*;
use crate::slice::{self, Joined, decode_slice};
use crate::{Envelope, Packet, decode, read_verified, write_message};

const SECRET: Key = Key([7; 16]);
const TEXT: &[u8] = b"a secret";

fn cipher(start: u8) -> Cipher {
    Cipher::new(SECRET, &Salts::new([start; 16])).unwrap()
}

fn prepare(lengths: &[usize]) -> Message {
    let entry = |length: &usize| Entry {
        client: ClientId(1),
        request: RequestNumber(2),
        time: UnixTime(1 << 40),
        op: TEXT.iter().cycle().take(*length).copied().collect(),
    };
    Message::Prepare(Prepare {
        view: View(3),
        sign: LifeSign(9),
        first: OpNumber(5),
        commit: OpNumber(4),
        entries: lengths.iter().map(entry).collect(),
    })
}

fn encrypted(cipher: &Cipher, message: &Message) -> Vec<u8> {
    let envelope = Envelope {
        group: GroupId(5),
        epoch: 0,
        sender: 0,
        flags: 0,
    };
    let mut bytes = Vec::new();
    write_message(&envelope, message, &mut bytes);
    cipher.encrypt(&mut bytes);
    bytes
}

fn opened(cipher: &Cipher, bytes: &[u8]) -> Option<Packet> {
    let mut clear = Vec::new();
    cipher
        .has_signed(bytes)
        .then(|| cipher.decrypt(bytes, &mut clear).ok())??;
    Some(read_verified(&clear).ok()?.1)
}

#[test]
fn a_prepare_hides_its_ops_and_keeps_the_form_that_the_programs_check() {
    let (sender, receiver) = (cipher(1), cipher(2));
    let one = (0..20)
        .chain(1900..1930)
        .chain([1 << 20])
        .map(|it| vec![it]);
    for lengths in one.chain([vec![0, 0], vec![9, 0], vec![0, 17, 8, 3000]]) {
        let message = prepare(&lengths);
        let bytes = encrypted(&sender, &message);
        assert!(!bytes.windows(TEXT.len()).any(|it| it == TEXT));
        let Ok((_, Packet::Message(Message::Prepare(outer)))) = read_verified(&bytes) else {
            panic!("{lengths:?}");
        };
        assert_eq!(outer.entries.len(), lengths.len());
        assert!(bytes.len() > BULK_BYTES || decode(&bytes, &sender.mac_key()).is_ok());
        assert_eq!(decode(&bytes, &SECRET), Err(DecodeError::WrongCheck));
        assert_eq!(opened(&receiver, &bytes), Some(Packet::Message(message)));
    }
}

#[test]
fn no_changed_or_truncated_message_opens_and_none_of_another_secret() {
    let (sender, other) = (
        cipher(1),
        Cipher::new(Key([8; 16]), &Salts::new([1; 16])).unwrap(),
    );
    for lengths in [&[5, 13][..], &[2100, 3, 50]] {
        let bytes = encrypted(&sender, &prepare(lengths));
        assert_eq!(opened(&other, &bytes), None);
        assert!(other.decrypt(&bytes, &mut Vec::new()).is_err());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert_eq!(opened(&sender, &changed), None, "byte {at}");
            // Without the check it must not panic either.
            let _ = sender.decrypt(&changed, &mut Vec::new());
            assert!(sender.decrypt(&bytes[..at], &mut Vec::new()).is_err() || at > bytes.len() - 8);
        }
    }
}

#[test]
fn slices_of_an_encrypted_prepare_open_when_they_are_joined() {
    let (sender, message) = (cipher(1), prepare(&[4001]));
    let (mut joined, mut clear, key) = (Joined::default(), Vec::new(), sender.mac_key());
    slice::cut(
        &encrypted(&sender, &message),
        &key,
        &mut Vec::new(),
        |slice| {
            if let Some(whole) = joined.take(&decode_slice(slice, &key).unwrap()) {
                cipher(2).decrypt(whole, &mut clear).unwrap();
            }
        },
    );
    assert_eq!(read_verified(&clear).unwrap().1, Packet::Message(message));
}

#[test]
fn a_message_without_a_body_is_only_signed() {
    let commit = Message::Commit(Commit {
        view: View(1),
        commit: OpNumber(1),
        sign: LifeSign(1),
    });
    let bytes = encrypted(&cipher(1), &commit);
    assert!(bytes.len() == HEADER_BYTES && !is_encrypted(&bytes));
    assert_eq!(
        decode(&bytes, &cipher(2).mac_key()).unwrap().1,
        Packet::Message(commit)
    );
}

#[test]
fn no_clone_reload_or_restart_repeats_a_nonce_and_a_worn_key_is_replaced() {
    let (salts, message) = (Salts::new([1; 16]), prepare(&[8]));
    let first = Cipher::new(SECRET, &salts).unwrap();
    let mut seen = BTreeSet::new();
    let mut send = |sender: &Cipher| {
        let bytes = encrypted(sender, &message);
        assert!(opened(&first, &bytes).is_some());
        let Trailer { salt, number, .. } = Trailer::of(&bytes).unwrap();
        assert!(seen.insert((salt, number.get())));
        salt
    };
    let before = send(&first);
    assert_eq!(send(&first.clone()), before);
    for _ in 0..2 * KNOWN_SALTS {
        assert_ne!(send(&Cipher::new(SECRET, &salts).unwrap()), before);
    }
    assert!(first.state().receiving.len() <= KNOWN_SALTS);
    assert_ne!(send(&cipher(2)), before);
    first.state().sending.as_mut().unwrap().messages = MOST_MESSAGES - 1;
    assert_eq!(send(&first), before);
    let next = send(&first);
    assert_ne!(next, before);
    first.state().sending.as_mut().unwrap().bytes = MOST_BYTES;
    assert_ne!(send(&first), next);
}
