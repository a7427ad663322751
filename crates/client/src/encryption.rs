//! Keys that encrypt.

use std::io::{self, ErrorKind};

use electrode_wire::cipher::IS_BUILT;
use electrode_wire::{Cipher, ClientKey, Key, Salts};
use rustix::rand::{GetRandomFlags, getrandom};

/// The group's key in an operator's hands.
#[derive(Clone, Copy, Debug)]
pub struct GroupKey {
    /// [`Key::UNKEYED`] if there is none.
    pub key: Key,
    /// Whether requests are encrypted, and replies have to be.
    pub encrypts: bool,
}

impl From<Key> for GroupKey {
    fn from(key: Key) -> GroupKey {
        GroupKey {
            key,
            encrypts: false,
        }
    }
}

impl GroupKey {
    /// The key of its requests, if they are encrypted.
    pub(crate) fn encrypting(self) -> Result<Option<ClientKey>, EncryptionError> {
        let key = self
            .encrypts
            .then(|| encrypting(ClientKey::of_group(self.key)));
        key.transpose()
    }
}

/// Why the line `encrypt` of a configuration can't be obeyed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncryptionError {
    /// No key was given.
    #[error(
        "the configuration says `encrypt`, which needs a key, and none was given: put the group's file group-key beside it, readable for this user"
    )]
    NoKey,
    /// The program was built without the feature `encryption`.
    #[error("the configuration says `encrypt`: build this program with the feature `encryption`")]
    NotBuilt,
    /// The kernel gives no random bytes.
    #[error("random bytes for encryption: {0}")]
    Random(io::Error),
}

/// The same key, which now encrypts its requests.
///
/// # Errors
/// See [`EncryptionError`].
pub fn encrypting(key: Option<ClientKey>) -> Result<ClientKey, EncryptionError> {
    if !IS_BUILT {
        return Err(EncryptionError::NotBuilt);
    }
    let key = key.ok_or(EncryptionError::NoKey)?;
    let salts = Salts::new(random().map_err(EncryptionError::Random)?);
    let cipher = Cipher::new(*key.key(), &salts).ok_or(EncryptionError::NoKey)?;
    Ok(key.with_cipher(cipher))
}

/// Secret random bytes.
///
/// # Errors
/// The kernel gives none.
pub fn random() -> io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    match rustix::io::retry_on_intr(|| getrandom(&mut bytes, GetRandomFlags::empty()))? {
        16 => Ok(bytes),
        _ => Err(ErrorKind::UnexpectedEof.into()),
    }
}
