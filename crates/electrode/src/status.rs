//! The status that replicas report.

use std::time::Duration;

use electrode_config::{Config, Resolver};
use electrode_replica::key_files::status_key;
use electrode_replica::query::{self, Answer};

use crate::{ResolveError, StatusError};

/// Requests the status of all members. Returns one entry for each, ordered by [`Answer::index`].
/// [`Health::of`](crate::Health::of) evaluates them.
///
/// The configuration may be outdated, as long as one of its replicas is still a member. The call blocks
/// for `timeout` at most, or twice that if the members have ever changed. It uses the system's resolver
/// for names. A group that encrypts reports its figures only with [`Config::key_file`].
///
/// # Errors
/// The addresses can't be those of one group, or the system provides no socket. A replica that doesn't reply causes no
/// error: its entry has the reason.
pub fn status(config: &Config, timeout: Duration) -> Result<Vec<Answer>, StatusError> {
    let resolver = resolver(config)?;
    let answers = query::ask_group(&resolver.addresses(), status_key(config).as_ref(), timeout)?;
    Ok(query::with_unresolved(answers, &resolver))
}

/// Resolves the group's names. One that doesn't resolve is a replica that is down, and only a warning.
pub(crate) fn resolver(config: &Config) -> Result<Resolver, ResolveError> {
    let resolver = Resolver::new(config)?;
    for failure in resolver.failures() {
        tracing::warn!("{failure}");
    }
    Ok(resolver)
}
