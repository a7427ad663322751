//! What a replica finds on disk at its start. A log is used, set aside or refused, but never ignored.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use electrode_driver::{NOWHERE, Stopped};
use electrode_journal::{Opened, Opening};
use electrode_vr::{
    Durability, Epoch, GroupId, Members, OpNumber, Promise, Standing, Start, Stored,
    StoredCheckpoint,
};

use crate::clock::Entropy;
use crate::error::RunError;
use crate::journal::{self, Journal};
use crate::options::Options;
use crate::saved;
use crate::state::StateDir;

/// How this replica starts: a promise says that it belongs to a group.
pub(super) fn start(
    options: &Options,
    promise: Option<Promise>,
    state: &StateDir,
    entropy: &mut Entropy,
) -> Result<Start, RunError> {
    match promise {
        Some(_) if options.bootstrap => Err(RunError::BootstrapTwice(state.file())),
        Some(promise) => Ok(Start::Recover(promise)),
        None if options.bootstrap => Ok(Start::Bootstrap(GroupId(entropy.next().0))),
        None => Ok(Start::New),
    }
}

/// The saved state that a new replica was given, to begin its group with.
pub(super) fn given(
    state_dir: &Path,
    start: Start,
    app: &str,
) -> Result<Option<StoredCheckpoint>, RunError> {
    if let Start::Recover(_) = start {
        // The group has begun, and this replica ended before it removed the file.
        saved::forget(state_dir);
        return Ok(None);
    }
    let Some((about, checkpoint)) = saved::given(state_dir)? else {
        return Ok(None);
    };
    if about.app != app {
        return Err(RunError::StateOfAnother {
            path: state_dir.to_owned(),
            theirs: about.app,
            own: app.to_owned(),
        });
    }
    tracing::info!(
        "begins a new group with the saved state of group {:016x}, op {}",
        about.group.0,
        checkpoint.op
    );
    Ok(Some(checkpoint))
}

/// The epoch that this replica starts in. If the group's members have changed, the configuration
/// lists those that it began with, and the addresses in `options` are replaced.
pub(super) fn epoch(
    options: &mut Options,
    kept: Option<Arc<Epoch>>,
) -> Result<Arc<Epoch>, RunError> {
    let (index, replicas) = (options.index, options.replicas.len());
    let kept = kept.map(|kept| at_present_address(kept, options));
    let epoch = kept.unwrap_or_else(|| {
        let mut first = Epoch::first(&options.replicas);
        first.members.retain(|member| {
            let address = options.replicas[member.replica.index()];
            address != NOWHERE
        });
        Arc::new(first)
    });
    let member = epoch.member(index);
    let member = member.ok_or(RunError::NoSuchReplica { index, replicas })?;
    if member.standing == Standing::Former {
        let epoch = epoch.number;
        return Err(Stopped::Removed { epoch }.into());
    }
    if epoch.number > 0 {
        let places = Members::of(&epoch, index).places();
        let mut addresses = vec![NOWHERE; places];
        for member in &epoch.members {
            addresses[member.replica.index()] = member.address.parse().unwrap_or(NOWHERE);
        }
        if options.replicas != addresses {
            tracing::info!(
                "the group's members have changed since its configuration was written: this is epoch {}, and its list counts",
                epoch.number
            );
        }
        options.replicas = addresses;
    }
    Ok(epoch)
}

/// The same epoch with this replica's address from its configuration, if this machine has that one and
/// not the one that the group lists.
fn at_present_address(epoch: Arc<Epoch>, options: &Options) -> Arc<Epoch> {
    let is_here = |address: &SocketAddr| UdpSocket::bind((address.ip(), 0)).is_ok();
    let configured = options.replicas.get(options.index.index());
    let Some(configured) = configured.filter(|it| **it != NOWHERE && is_here(it)) else {
        return epoch;
    };
    let mut here = Epoch::clone(&epoch);
    let own = here
        .members
        .iter_mut()
        .find(|it| it.replica == options.index);
    match own {
        Some(own) if !own.address.parse().is_ok_and(|listed| is_here(&listed)) => {
            own.address = configured.to_string();
            Arc::new(here)
        }
        _ => epoch,
    }
}

/// Opens the log on disk, in disk mode. In memory mode a log is refused. A new group begins after
/// op `begins_at`.
pub(super) fn open_journal(
    options: &Options,
    identity: journal::Identity,
    members: Members,
    start: Start,
    begins_at: OpNumber,
) -> Result<(Option<Journal>, Option<Stored>), RunError> {
    let state_dir = &options.state_dir;
    if options.durability == Durability::Memory {
        journal::refuse_leftover(state_dir, identity)?;
        return Ok((None, None));
    }
    let opening = Opening {
        identity,
        alone: members.is_alone(),
        start,
        begins_at,
    };
    let (journal, opened) = Journal::open(state_dir, opening, &options.limits)?;
    let Opened::Resumed(found) = opened else {
        if let Start::Recover(_) = start {
            tracing::warn!("there is no log on disk: this replica recovers from the others");
        }
        return Ok((Some(journal), None));
    };
    tracing::info!(
        "the log on disk ends with op {} of view {}{}",
        found.stored.op(),
        found.stored.last_normal(),
        match found.torn_bytes {
            0 => String::new(),
            torn => format!("; {torn} bytes of an unfinished write were cut off"),
        }
    );
    Ok((Some(journal), Some(found.stored)))
}
