//! The tmpfs for a primary's copy of its unsynced ops, and whether it outlives the process.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};

/// The file beside the log that exists while a place is distrusted. It has the path of the *probe*, an empty file in
/// that place, which stands in for a copy.
const DISTRUSTED: &str = "lost-copy";

/// The files by which Docker and Podman mark a container.
const CONTAINER_MARKS: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];

const REMEDY: &str = "Set $RUNTIME_DIRECTORY to a tmpfs that outlives the process: in a container a directory of the host's \
    /run, under systemd with RuntimeDirectoryPreserve=true";

/// systemd's directory for the service, or else the machine's shared memory. Only a tmpfs will do: after a power cut, a
/// disk would have a part of the copy.
pub(super) fn runtime_directory() -> Option<PathBuf> {
    let of_service = std::env::var_os("RUNTIME_DIRECTORY").unwrap_or_default();
    let mut places = std::env::split_paths(&of_service).chain(["/dev/shm".into()]);
    let place = places.find(|place| {
        statfs(place).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC)
            && rustix::fs::access(place, rustix::fs::Access::WRITE_OK).is_ok()
    });
    // The next process may have another working directory.
    std::path::absolute(place?).ok()
}

/// The ID of the machine's boot, which its containers share, or nothing if /proc is hidden.
pub(super) fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    id.unwrap_or_default().trim().to_owned()
}

/// Returns false if the place is known not to outlive a process, and warns of that or any doubt. `lost_in` is the place
/// from which a copy has just vanished, and `random` names a new probe.
pub(super) fn check(log: &Path, lost_in: Option<&Path>, random: u64) -> bool {
    let Some(place) = runtime_directory() else {
        tracing::warn!(
            "neither /dev/shm nor $RUNTIME_DIRECTORY is a writable tmpfs, so writes wait for the disks while this replica leads"
        );
        return true;
    };
    let record = log.join(DISTRUSTED);
    if is_distrusted(&record, &place, lost_in) {
        tracing::warn!(
            "{} has lost this replica's files without a reboot, so a crash of the process could lose acknowledged writes. \
             Writes wait for the disks while this replica leads, until its files there have survived a restart. {REMEDY}",
            place.display()
        );
        if let Err(error) = leave_probe(&record, &place, random) {
            tracing::warn!("the next start can't test {}: {error}", place.display());
        }
        return false;
    }
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_marked = CONTAINER_MARKS.iter().any(|mark| Path::new(mark).exists());
    if ends_with_container(&place, &mounts, is_marked) {
        tracing::warn!(
            "{} seems to end with this container. If all replicas are killed at once, their last acknowledged writes are \
             then lost, as in a power cut. {REMEDY}",
            place.display()
        );
    }
    true
}

/// Whether the place has lost a copy, and no probe has survived there since. Otherwise the record is removed.
fn is_distrusted(record: &Path, place: &Path, lost_in: Option<&Path>) -> bool {
    let Ok(probe) = fs::read(record) else {
        return lost_in == Some(place);
    };
    let probe = PathBuf::from(OsString::from_vec(probe));
    let is_distrusted = if probe.parent() == Some(place) {
        fs::remove_file(&probe).is_err()
    } else {
        lost_in == Some(place)
    };
    if !is_distrusted {
        // A record that stays only makes the next start cautious.
        let _ = fs::remove_file(record);
    }
    is_distrusted
}

fn leave_probe(record: &Path, place: &Path, random: u64) -> io::Result<()> {
    let probe = place.join(format!("electrode-probe-{random:016x}"));
    fs::write(record, probe.as_os_str().as_bytes())?;
    File::create_new(probe).map(drop)
}

/// Whether the place is a whole tmpfs in a container, and not a directory of the host that is mounted there. Container
/// runtimes call their /dev/shm "shm" and give it a size; a host that uses this name gives it none.
fn ends_with_container(place: &Path, mountinfo: &str, is_marked: bool) -> bool {
    // The last mount at a path hides the earlier ones.
    let mut mounts = mountinfo
        .lines()
        .rev()
        .map(|line| line.split(' ').collect::<Vec<_>>());
    let mount = mounts.find(|fields| fields.get(4).is_some_and(|path| Path::new(path) == place));
    let Some([_, _, _, root, .., source, options]) = mount.as_deref() else {
        return false;
    };
    *root == "/" && (is_marked || *source == "shm" && options.contains("size="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_own_tmpfs_is_told_from_one_of_the_host() {
        let systemd = "26 24 0:23 / /dev/shm rw,nosuid shared:4 - tmpfs tmpfs rw,inode64\n";
        let openrc = "26 24 0:23 / /dev/shm rw,nosuid - tmpfs shm rw,inode64\n";
        let runtime = "71 68 0:61 / /dev/shm rw,nosuid - tmpfs shm rw,size=65536k\n";
        let bound = "72 68 0:25 /electrode /dev/shm rw - tmpfs tmpfs rw,size=802816k\n";
        for (mounts, is_marked, expected) in [
            (systemd.to_owned(), false, false),
            (systemd.to_owned(), true, true),
            (openrc.to_owned(), false, false),
            (format!("{systemd}{runtime}"), false, true),
            (format!("{runtime}{bound}"), true, false),
            (String::new(), true, false),
        ] {
            let found = ends_with_container(Path::new("/dev/shm"), &mounts, is_marked);
            assert_eq!(found, expected, "{mounts}");
        }
    }

    #[test]
    fn a_place_that_has_lost_a_copy_is_distrusted_until_a_probe_survives_there() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path();
        let record = place.join(DISTRUSTED);
        assert!(!is_distrusted(&record, place, None));
        assert!(!is_distrusted(
            &record,
            place,
            Some(Path::new("/elsewhere"))
        ));
        assert!(is_distrusted(&record, place, Some(place)));

        leave_probe(&record, place, 1).unwrap();
        fs::remove_file(fs::read_to_string(&record).unwrap()).unwrap();
        assert!(is_distrusted(&record, place, None));
        assert!(is_distrusted(&record, place, None));

        leave_probe(&record, place, 2).unwrap();
        assert!(!is_distrusted(&record, place, Some(place)));
        assert_eq!(fs::read_dir(place).unwrap().count(), 0);

        leave_probe(&record, place, 3).unwrap();
        assert!(!is_distrusted(&record, Path::new("/elsewhere"), None));
    }
}
