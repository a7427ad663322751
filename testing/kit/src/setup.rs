//! The names of the set-ups under which system tests run. `testing/system/setup.rs` builds them.

use std::fmt;
use std::str::FromStr;

/// The environment variable that names the set-up.
pub const VARIABLE: &str = "ELECTRODE_TEST_SETUP";

/// The start of the reason for skipping a test that can't apply to a set-up. The set-up's name follows.
pub const NOT_APPLICABLE: &str = "not under the set-up ";

/// How the groups of a test are configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Setup {
    /// As in docs/operating/production.md.
    #[default]
    Production,
    /// The same with both of that page's choices for speed: adaptive durability and read leases.
    Fast,
    /// Production with a small memory limit that is nearly reached, under `noeviction`.
    Full,
    /// The same under `volatile-lru`.
    FullVolatile,
    /// Production with `shards 2`.
    Shards,
    /// Production behind one address of HAProxy.
    OneAddress,
    /// Production with one I/O thread, which even an idle connection uses.
    OneThread,
    /// The same with four.
    FourThreads,
    /// The command's defaults.
    Trial,
}

const NAMES: [(Setup, &str); 9] = [
    (Setup::Production, "production"),
    (Setup::Fast, "fast"),
    (Setup::Full, "full"),
    (Setup::FullVolatile, "full-volatile"),
    (Setup::Shards, "shards"),
    (Setup::OneAddress, "one-address"),
    (Setup::OneThread, "one-thread"),
    (Setup::FourThreads, "four-threads"),
    (Setup::Trial, "trial"),
];

impl Setup {
    /// The set-up of this process.
    ///
    /// # Panics
    /// [`VARIABLE`] has an unknown name.
    #[must_use]
    pub fn current() -> Setup {
        std::env::var(VARIABLE).map_or(Setup::default(), |name| name.parse().expect(VARIABLE))
    }
}

impl FromStr for Setup {
    type Err = String;

    fn from_str(text: &str) -> Result<Setup, String> {
        let found = NAMES
            .into_iter()
            .find_map(|(setup, name)| (name == text).then_some(setup));
        found.ok_or_else(|| {
            format!(
                "unknown set-up {text:?}; expected one of {}",
                NAMES.map(|(_, name)| name).join(", ")
            )
        })
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name) = NAMES
            .iter()
            .find(|(setup, _)| setup == self)
            .expect("each has a name");
        f.write_str(name)
    }
}
