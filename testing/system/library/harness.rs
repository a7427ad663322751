//! A group's addresses and directories on loopback. The tests run its replicas.

use std::path::PathBuf;

use electrode::Config;
use electrode_lab::TestGroup;

/// A group's configuration and the directory for its replicas. Dropping it removes everything.
pub(crate) struct Group {
    group: TestGroup,
    pub(crate) config: Config,
}

impl Group {
    /// A group of 2f+1 replicas, none of which runs yet.
    pub(crate) fn new(f: usize) -> Group {
        let group = TestGroup::on_loopback(2 * f + 1, false, &crate::launch(1));
        let config = Config::load(group.config()).unwrap();
        Group { group, config }
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        self.group.config()
    }

    pub(crate) fn state_dir(&self, index: u8) -> PathBuf {
        self.group.state_dir(index.into())
    }

    pub(crate) fn wait_normal(&self, count: usize) {
        self.group.wait_normal(count);
    }

    pub(crate) fn primary(&self) -> u8 {
        self.group.primary().try_into().unwrap()
    }
}
