//! Keys of clients. A client that has one signs its requests with it, and gets replies that are signed
//! with it. The header's epoch, which a request has no other use for, says which key it is.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::sync::Arc;

use siphasher::sip::SipHasher24;
use zerocopy::FromBytes;

use crate::check::{CHECK, Key, KeyError, check};
use crate::cipher::{Cipher, is_encrypted};
use crate::codec::{
    Cookie, DecodeError, Envelope, Question, ReplyView, decode_reply_by, read_reply, write_request,
};
use crate::header::{Header, Kind};

/// A client's name and its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientKey {
    name: String,
    key: Key,
    /// With one, requests are encrypted, and replies have to be.
    cipher: Option<Cipher>,
}

/// What a client may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// It may only read.
    pub read_only: bool,
    /// It may only use keys of the store that begin like this.
    pub prefix: Option<Arc<[u8]>>,
}

/// All clients that a group knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientKeys {
    clients: BTreeMap<u32, (ClientKey, Rights)>,
    /// Clients without a key may do everything.
    pub anyone: bool,
}

/// Why a text has no keys of clients.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct ClientKeyError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong with it.
    pub why: String,
}

impl ClientKey {
    /// Reads `NAME KEY`, the key as 32 hex digits.
    ///
    /// # Errors
    /// [`ClientKeyError`].
    pub fn parse(text: &str) -> Result<ClientKey, ClientKeyError> {
        let mut lines = lines(text);
        let (line, words) = lines.next().unwrap_or((1, Vec::new()));
        let wrong = |why: String| ClientKeyError { line, why };
        match words[..] {
            [name, key] => ClientKey::of(name, key).map_err(|error| wrong(error.to_string())),
            _ => Err(wrong("expected NAME KEY".into())),
        }
    }

    /// The group's own key, with which replicas and operators sign requests; `None` if it has none. No
    /// client has its name, and two such keys have different ones.
    #[doc(hidden)]
    #[must_use]
    pub fn of_group(key: Key) -> Option<ClientKey> {
        let fingerprint = SipHasher24::new_with_key(&key.0).hash(b"the group as a client");
        let name = format!("group {fingerprint:016x}");
        (key != Key::UNKEYED).then_some(ClientKey {
            name,
            key,
            cipher: None,
        })
    }

    fn of(name: &str, key: &str) -> Result<ClientKey, KeyError> {
        Ok(ClientKey {
            name: name.to_owned(),
            key: Key::parse(key.as_bytes())?,
            cipher: None,
        })
    }

    /// The same key for encrypted requests. The cipher is one of its secret.
    #[doc(hidden)]
    #[must_use]
    pub fn with_cipher(self, cipher: Cipher) -> ClientKey {
        let cipher = Some(cipher);
        ClientKey { cipher, ..self }
    }

    /// Whether its requests are encrypted.
    #[doc(hidden)]
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.cipher.is_some()
    }

    /// As [`crate::encode_request`], and then [`ClientKey::protect`].
    #[doc(hidden)]
    pub fn encode_request(
        &self,
        envelope: &Envelope,
        question: Question,
        cookie: Cookie,
        op: &[u8],
        out: &mut Vec<u8>,
    ) {
        write_request(envelope, question, cookie, op, out);
        self.protect(out);
    }

    /// Signs an encoded request, and encrypts it if this key does that. A status request only gets a proof of the key.
    #[doc(hidden)]
    pub fn protect(&self, request: &mut Vec<u8>) {
        if let Ok((header, _)) = Header::mut_from_prefix(request)
            && header.kind == Kind::StatusRequest as u8
        {
            header.view = u64::from(self.id()).into();
            header.op = status_proof(&self.key, header).into();
            let check = check(&Key::UNKEYED, request);
            return request[CHECK].copy_from_slice(&check.to_le_bytes());
        }
        let Some(cipher) = &self.cipher else {
            return self.sign(request);
        };
        if let Ok((header, _)) = Header::mut_from_prefix(request) {
            header.epoch = self.id().into();
            cipher.encrypt(request);
        }
    }

    /// Whether a reply has the check of this key.
    #[doc(hidden)]
    #[must_use]
    pub fn has_signed(&self, reply: &[u8]) -> bool {
        match &self.cipher {
            Some(cipher) => cipher.has_signed(reply),
            None => Header::ref_from_prefix(reply)
                .is_ok_and(|(header, _)| check(&self.key, reply) == header.check.get()),
        }
    }

    /// The number by which a request names the key; never 0.
    #[doc(hidden)]
    #[must_use]
    pub fn id(&self) -> u32 {
        let mut hasher = SipHasher24::new();
        hasher.write(self.name.as_bytes());
        (hasher.finish() as u32).max(1)
    }

    /// Signs an encoded request with this key.
    pub fn sign(&self, request: &mut [u8]) {
        if let Ok((header, _)) = Header::mut_from_prefix(request) {
            header.epoch = self.id().into();
            let check = check(&self.key, request);
            request[CHECK].copy_from_slice(&check.to_le_bytes());
        }
    }

    /// The secret.
    #[must_use]
    pub fn key(&self) -> &Key {
        &self.key
    }
}

/// A replica takes a status request from anyone, so the request's check has no key. This MAC of its nonce and its cookie
/// shows that the sender has one. The cookie ties it to the sender's address, for a few minutes.
fn status_proof(key: &Key, header: &Header) -> u64 {
    let words = [
        *b"a status",
        header.client.get().to_le_bytes(),
        header.commit.get().to_le_bytes(),
    ];
    SipHasher24::new_with_key(&key.0).hash(words.as_flattened())
}

/// Whether a status request comes from a holder of a key. `key_of` finds a key by its number.
pub fn proves_key<'a>(request: &[u8], key_of: impl FnOnce(u32) -> Option<&'a Key>) -> bool {
    Header::ref_from_prefix(request).is_ok_and(|(header, _)| {
        let key = u32::try_from(header.view.get()).ok().and_then(key_of);
        key.is_some_and(|key| status_proof(key, header) == header.op.get())
    })
}

/// Reads the reply to a request that had this key. `buffer` takes its cleartext.
///
/// # Errors
/// As [`decode_reply_by`]. A key that encrypts takes no cleartext reply.
pub fn open_reply<'a>(
    key: Option<&ClientKey>,
    message: &'a [u8],
    buffer: &'a mut Vec<u8>,
) -> Result<ReplyView<'a>, DecodeError> {
    let Some(cipher) = key.and_then(|key| key.cipher.as_ref()) else {
        return decode_reply_by(key.map_or(&Key::UNKEYED, ClientKey::key), message);
    };
    if !is_encrypted(message) || !cipher.has_signed(message) {
        return Err(DecodeError::WrongCheck);
    }
    cipher.decrypt(message, buffer)?;
    read_reply(buffer)
}

impl ClientKeys {
    /// Reads a line for each client: `NAME KEY`, and after that `read` if it may only read, and
    /// `prefix=TEXT` if it may only use such keys of the store. A line `anyone` lets clients without a
    /// key do everything. A word that begins with `#` starts a comment.
    ///
    /// # Errors
    /// [`ClientKeyError`] with the line.
    pub fn parse(text: &str) -> Result<ClientKeys, ClientKeyError> {
        let mut keys = ClientKeys::default();
        for (line, words) in lines(text) {
            let wrong = |why: String| ClientKeyError { line, why };
            let (name, key, more) = match words[..] {
                [word] if word.eq_ignore_ascii_case("anyone") => {
                    keys.anyone = true;
                    continue;
                }
                [name, key, ref more @ ..] => (name, key, more),
                _ => return Err(wrong("expected NAME KEY, or `anyone`".into())),
            };
            let client = ClientKey::of(name, key).map_err(|error| wrong(error.to_string()))?;
            let mut rights = Rights::default();
            for word in more {
                match word.split_once('=') {
                    Some((key, prefix))
                        if key.eq_ignore_ascii_case("prefix") && !prefix.is_empty() =>
                    {
                        rights.prefix = Some(prefix.as_bytes().into());
                    }
                    _ if word.eq_ignore_ascii_case("read") => rights.read_only = true,
                    _ => {
                        let why = format!(
                            "`{}`: expected `read` or `prefix=TEXT`",
                            word.escape_debug()
                        );
                        return Err(wrong(why));
                    }
                }
            }
            if let Some((other, _)) = keys.clients.insert(client.id(), (client, rights)) {
                let why = format!(
                    "`{name}`: `{}` has this name, or a too similar one",
                    other.name
                );
                return Err(wrong(why));
            }
        }
        Ok(keys)
    }

    /// The client with this number, and what it may do.
    #[must_use]
    pub fn client(&self, id: u32) -> Option<(&Key, &Rights)> {
        let (client, rights) = self.clients.get(&id)?;
        Some((&client.key, rights))
    }

    /// A client that may do everything, if there is one.
    #[must_use]
    pub fn unrestricted(&self) -> Option<&ClientKey> {
        let all = self.clients.values();
        let mut all = all.filter(|(_, rights)| *rights == Rights::default());
        all.next().map(|(client, _)| client)
    }
}

/// The lines that count, as words, with their numbers.
fn lines(text: &str) -> impl Iterator<Item = (usize, Vec<&str>)> {
    // Programs pass the text of a file as they read it.
    let lines = text.trim_start_matches('\u{feff}').lines().map(|line| {
        let mut words: Vec<&str> = line.split_whitespace().collect();
        // After a name comes its key, and a key of 16 characters may begin with `#`.
        let is_key =
            |at| at == 1 && words[1].len() == 16 && !words[0].eq_ignore_ascii_case("anyone");
        let comment = (0..words.len()).find(|&at| words[at].starts_with('#') && !is_key(at));
        words.truncate(comment.unwrap_or(words.len()));
        words
    });
    (1..).zip(lines).filter(|(_, words)| !words.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "0123456789abcdef0123456789abcdef";
    const TWO: &str = "fedcba9876543210fedcba9876543210";

    #[test]
    fn each_client_has_its_key_and_its_rights() {
        let text = format!("# clients\n\nweb {ONE} read prefix=web/\nbackend {TWO}\n");
        let keys = ClientKeys::parse(&text).unwrap();
        assert!(!keys.anyone);
        let web = ClientKey::parse(&format!("web {ONE}")).unwrap();
        let (key, rights) = keys.client(web.id()).unwrap();
        assert_eq!(key, web.key());
        let expected = Rights {
            read_only: true,
            prefix: Some(b"web/"[..].into()),
        };
        assert_eq!(*rights, expected);
        assert_eq!(keys.unrestricted().unwrap().name, "backend");
        assert_eq!(keys.client(0), None);
        assert!(ClientKeys::parse("anyone\n").unwrap().anyone);
    }

    #[test]
    fn comments_and_the_case_of_keywords_change_nothing() {
        let parse = |text: String| ClientKeys::parse(&text).unwrap();
        assert_eq!(
            parse(format!(
                "\u{feff}Web {ONE} READ Prefix=A#b #web\nAnyone #sixteen-letters"
            )),
            parse(format!("Web {ONE} read prefix=A#b\nanyone"))
        );
        let key = ClientKey::parse("web #sixteen-letters # a password").unwrap();
        assert_eq!(key.key().0, *b"#sixteen-letters");
    }

    #[test]
    fn a_line_that_is_no_client_is_named() {
        for (text, expected) in [
            ("web\n".to_owned(), "line 1: expected NAME KEY"),
            (format!("\nweb {ONE} write"), "line 2: `write`"),
            ("web 0123".to_owned(), "line 1: expected 32 hex digits"),
            (format!("web {ONE}\nweb {TWO}"), "line 2: `web`"),
            (format!("web {ONE} prefix="), "line 1: `prefix=`"),
        ] {
            let error = ClientKeys::parse(&text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        assert!(ClientKey::parse("").is_err());
    }
}
