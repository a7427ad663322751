//! The addresses that the names gave in the first epoch, which has no member list on disk. A group
//! that restarts in that epoch needs them for a replica whose name is gone.
//!
//! The file is only a cache: without it the replica waits for the name. So it isn't synced.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use electrode_config::Config;

/// Its lines are `host:port address`.
const FILE: &str = "first-addresses";

pub(super) fn write(state_dir: &Path, config: &Config, addresses: &[SocketAddr]) {
    let replicas = config.replicas.iter().zip(addresses);
    let lines = replicas.map(|(endpoint, address)| format!("{endpoint} {address}\n"));
    let path = state_dir.join(FILE);
    if let Err(error) = fs::write(&path, lines.collect::<String>()) {
        tracing::warn!("writing {}: {error}", path.display());
    }
}

/// The address that each replica had. `now` has those that the names give today. `None` if one of them
/// differs: the group is moving then, and a name that is missing will probably give a new address too.
pub(super) fn read(
    state_dir: &Path,
    config: &Config,
    now: &[SocketAddr],
) -> Option<Vec<SocketAddr>> {
    let text = fs::read_to_string(state_dir.join(FILE)).ok()?;
    // A line without its end was torn, and may have half a port.
    let mut lines = text.split_inclusive('\n');
    let replicas = config.replicas.iter().zip(now);
    let earlier = replicas.map(|(endpoint, now)| {
        let address = lines.next()?.strip_prefix(&format!("{endpoint} "))?;
        let address: SocketAddr = address.strip_suffix('\n')?.parse().ok()?;
        // A hosts file often gives loopback for its own machine.
        let is_unchanged = now.port() == 0 || *now == address || now.ip().is_loopback();
        is_unchanged.then_some(address)
    });
    earlier.collect()
}

#[cfg(test)]
mod tests {
    use electrode_driver::NOWHERE;

    use super::*;

    #[test]
    fn only_a_whole_file_of_a_group_that_has_not_moved_counts() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let config = Config::parse("replica a:70\nreplica b:70\nreplica c:70\n", "").unwrap();
        let at = |host: u8| SocketAddr::from(([10, 0, 0, host], 70));
        let first = [at(1), at(2), at(3)];
        write(directory, &config, &first);
        let read = |own| read(directory, &config, &[own, at(2), NOWHERE]);
        assert_eq!(read(at(1)), Some(first.to_vec()));
        assert_eq!(read(at(4)), None);
        let text = fs::read(directory.join(FILE)).unwrap();
        fs::write(directory.join(FILE), &text[..text.len() - 2]).unwrap();
        assert_eq!(read(at(1)), None);
    }
}
