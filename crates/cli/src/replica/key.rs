//! The group's keys, from the named file or from the service manager's credentials.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Context;
use electrode_replica::key_files::read_group_keys;
use electrode_wire::{Key, Keys};

use super::credentials::{self, GROUP_KEY};

/// The keys from the file `named`, else from the credentials, else none.
pub(crate) fn group_keys(named: Option<&Path>, credentials: Option<&Path>) -> anyhow::Result<Keys> {
    let keys = read_keys(named, credentials)?;
    let is_text = |key: &Key| key.0.iter().all(|it| it.is_ascii_graphic() || *it == b' ');
    if keys.other.iter().chain([&keys.own]).any(is_text) {
        tracing::warn!(
            "the group key is 16 characters of text, and its identifier in the status lets anyone test guesses: rotate \
             to a key from `electrode keygen`"
        );
    }
    Ok(keys)
}

fn read_keys(named: Option<&Path>, credentials: Option<&Path>) -> anyhow::Result<Keys> {
    if let Some(file) = named {
        let shown = file.display();
        let keys = read_group_keys(file).with_context(|| format!("--group-key-file {shown}"))?;
        let mode = std::fs::metadata(file).map_or(0, |metadata| metadata.mode());
        if mode & 0o077 != 0 {
            tracing::warn!(
                "{shown} holds the group key, and other users can read it: chmod 600 {shown}"
            );
        }
        return Ok(keys);
    }
    match credentials::secret_in(credentials, GROUP_KEY) {
        Some(file) => {
            read_group_keys(&file).with_context(|| format!("the credential {}", file.display()))
        }
        None => Ok(Key::UNKEYED.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const DIGITS: &str = "01112131415161718191a1b1c1d1e1f1\n";

    #[test]
    fn a_credential_is_used_when_it_is_there_and_a_named_file_before_it() {
        let folder = tempfile::tempdir().unwrap();
        let credentials = Some(folder.path());
        assert_eq!(group_keys(None, None).unwrap(), Key::UNKEYED.into());
        assert_eq!(group_keys(None, credentials).unwrap(), Key::UNKEYED.into());
        let credential = folder.path().join(GROUP_KEY);
        fs::write(&credential, "none\n").unwrap();
        assert_eq!(group_keys(None, credentials).unwrap(), Key::UNKEYED.into());
        fs::write(&credential, DIGITS).unwrap();
        let key = Key::parse(DIGITS.as_bytes()).unwrap();
        assert_eq!(group_keys(None, credentials).unwrap(), key.into());
        let named = folder.path().join("named");
        fs::write(&named, [7; 16]).unwrap();
        assert_eq!(
            group_keys(Some(&named), credentials).unwrap(),
            Key([7; 16]).into()
        );
    }

    #[test]
    fn a_credential_that_is_no_key_is_an_error_that_names_it() {
        let folder = tempfile::tempdir().unwrap();
        let credential = folder.path().join(GROUP_KEY);
        for content in ["", "nonesuch", "00000000000000000000000000000000"] {
            fs::write(&credential, content).unwrap();
            let error = group_keys(None, Some(folder.path())).unwrap_err();
            let error = format!("{error:#}");
            assert!(error.contains(&credential.display().to_string()), "{error}");
        }
        fs::remove_file(&credential).unwrap();
        fs::create_dir(&credential).unwrap();
        assert!(group_keys(None, Some(folder.path())).is_err());
    }
}
