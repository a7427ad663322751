//! The members of a group.

use electrode_client::membership::as_config;
use electrode_config::{Cluster, with_own_replicas};
use electrode_vr::{Epoch, Standing};

use crate::{AdminError, Config};

/// The members of a group in one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Members {
    /// The epoch. It rises when the members or the level change.
    pub epoch: u32,
    /// The level of operations that the group uses.
    pub level: u32,
    /// The voters and learners, by index.
    pub replicas: Vec<Member>,
    config: Config,
}

/// A voter or a learner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its index, which doesn't change while it is a member.
    pub index: u8,
    /// Its IP address and port.
    pub address: String,
    /// False for a learner.
    pub votes: bool,
}

impl Members {
    pub(super) fn of(
        epoch: &Epoch,
        encrypt: bool,
        cluster: Option<Cluster>,
    ) -> Result<Members, AdminError> {
        let replicas = epoch.current().map(|member| Member {
            index: member.replica.0,
            address: member.address.clone(),
            votes: member.standing == Standing::Voter,
        });
        let mut config = Config::parse(&as_config(epoch), "the group's members")?;
        config.encrypt = encrypt;
        config.cluster = cluster.map(|it| with_own_replicas(it, &config.replicas));
        Ok(Members {
            epoch: epoch.number,
            level: epoch.level(),
            replicas: replicas.collect(),
            config,
        })
    }

    /// A configuration with these members, for new replicas and for clients. Its `Display` form is
    /// the file.
    #[must_use]
    pub fn config(&self) -> Config {
        self.config.clone()
    }
}
