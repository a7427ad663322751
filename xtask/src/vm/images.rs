//! Images of Debian with a real systemd. mmdebstrap makes the file system, which is kept in the
//! target folder, and each machine gets a copy. It contains no kernel and no modules, because the
//! machines have their own.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::kernels::{DEBIAN, KEYRING, mirror, succeed};
use crate::tools;

/// The packages that scenarios need besides the essential ones.
const PACKAGES: &str = "systemd,systemd-sysv,udev,dbus,iproute2,kmod,procps,libgcc-s1,ethtool,openssl,\
                        redis-tools,python3-redis,nftables";

/// What a cloud's machine has in addition.
const CLOUD: &str = "cloud-init,openssh-server";

/// The size of the file system. The file is sparse, and has room for packages, states and journals.
const SIZE: &str = "1G";

/// The image of a suite in `folder`. It is made first if it doesn't exist.
pub(crate) fn provide(suite: &str, cloud: bool, folder: &Path) -> Result<PathBuf> {
    let (name, packages) = if cloud {
        (format!("{suite}-cloud"), format!("{PACKAGES},{CLOUD}"))
    } else {
        (suite.to_owned(), PACKAGES.to_owned())
    };
    // An image with other packages isn't reused.
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&packages);
    let image = folder.join(format!("{name}-{hash:x}.ext4"));
    if image.is_file() {
        return Ok(image);
    }
    let tree = folder.join(format!("{suite}.tree"));
    let partial = folder.join(format!("{suite}.partial"));
    let mirror = mirror("Debian").unwrap_or_else(|| DEBIAN.to_owned());
    let made = make(suite, &packages, &mirror, &tree, &partial)
        .and_then(|()| Ok(fs::rename(&partial, &image)?))
        .with_context(|| format!("Debian {suite} with systemd"));
    // These are removed after a failure too, because an incomplete image is useless. The first
    // error is returned.
    let _ = fs::remove_file(&partial);
    let removed = match fs::remove_dir_all(&tree) {
        Err(error) if tree.exists() => Err(error).context(tree.display().to_string()),
        _ => Ok(()),
    };
    made.and(removed).map(|()| image)
}

fn make(suite: &str, packages: &str, mirror: &str, tree: &Path, partial: &Path) -> Result<()> {
    if !tools::is_root() {
        bail!("making its image takes root");
    }
    if !tools::provided("mmdebstrap", "mmdebstrap") {
        bail!("mmdebstrap is missing: apt-get install mmdebstrap");
    }
    if !Path::new(KEYRING).exists() {
        bail!("{KEYRING} is missing: apt-get install debian-archive-keyring");
    }
    println!("making Debian {suite} with systemd");
    if let Some(folder) = tree.parent() {
        fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    }
    let _ = fs::remove_dir_all(tree);
    let mut mmdebstrap = Command::new("mmdebstrap");
    mmdebstrap
        .args(["--quiet", "--variant=essential"])
        .arg(format!("--include={packages}"))
        .arg(suite)
        .args([tree, Path::new(mirror)]);
    succeed(&mut mmdebstrap)?;
    let mut mke2fs = Command::new("mke2fs");
    mke2fs
        .args(["-q", "-F", "-t", "ext4", "-d"])
        .args([tree, partial])
        .arg(SIZE);
    succeed(&mut mke2fs).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_that_cannot_be_made_is_named_in_one_line_and_leaves_nothing() {
        if !tools::is_root() || !tools::present("mmdebstrap") || !Path::new(KEYRING).exists() {
            electrode_testkit::skip("making images needs root, mmdebstrap and Debian's keyring");
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let (tree, partial) = (folder.path().join("tree"), folder.path().join("partial"));
        let error = make(
            "bookworm",
            PACKAGES,
            "file:///nowhere/debian",
            &tree,
            &partial,
        )
        .unwrap_err();
        let error = error.to_string();
        assert!(error.starts_with("mmdebstrap: E: "), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
        assert!(!partial.exists());
        // `provide` leaves nothing behind either.
        let error = provide("no-such-suite", false, folder.path()).unwrap_err();
        assert!(format!("{error:#}").contains("no-such-suite"), "{error:#}");
        let left: Vec<_> = fs::read_dir(folder.path()).unwrap().flatten().collect();
        assert!(left.iter().all(|entry| entry.path() == tree), "{left:?}");
    }
}
