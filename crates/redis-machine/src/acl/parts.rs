//! The parts of a user that an edit of the users file changes separately.

use super::{User, digest_of};

/// A digest of each part of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartDigests {
    /// Of `on` or `off`.
    pub(crate) switch: u64,
    pub(crate) passwords: u64,
    /// Of the keys, channels and commands.
    pub(crate) permissions: u64,
}

impl User {
    pub(crate) fn part_digests(&self) -> PartDigests {
        let digest = |copy: fn(&mut User, &User)| {
            let mut part = User::named(&self.name);
            copy(&mut part, self);
            digest_of(&part.line())
        };
        PartDigests {
            switch: digest(User::copy_switch),
            passwords: digest(User::copy_passwords),
            permissions: digest(User::copy_permissions),
        }
    }

    /// Takes each part of `edited` that differs from its earlier line, which had the digests `before`.
    pub(crate) fn take_edit(&mut self, edited: &User, before: PartDigests) {
        let after = edited.part_digests();
        if after.switch != before.switch {
            self.copy_switch(edited);
        }
        if after.passwords != before.passwords {
            self.copy_passwords(edited);
        }
        if after.permissions != before.permissions {
            self.copy_permissions(edited);
        }
    }

    fn copy_switch(&mut self, from: &User) {
        self.on = from.on;
    }

    fn copy_passwords(&mut self, from: &User) {
        self.no_password = from.no_password;
        self.passwords.clone_from(&from.passwords);
    }

    fn copy_permissions(&mut self, from: &User) {
        self.keys.clone_from(&from.keys);
        self.channels.clone_from(&from.channels);
        self.commands.clone_from(&from.commands);
    }
}
