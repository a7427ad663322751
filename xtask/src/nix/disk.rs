//! Checks that nix/make-disk.sh writes the same disk from the same files, however a builder stores them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::cargo::root;
use crate::tools::{self, output_of};

const TOOLS: [(&str, &str); 4] = [
    ("mke2fs", "e2fsprogs"),
    ("mkfs.vfat", "dosfstools"),
    ("mcopy", "mtools"),
    ("sfdisk", "fdisk"),
];

/// The second builder differs in its directory, time, time zone, order of files, hard links and holes, and as root also in its user.
const SCRIPT: &str = r#"
umask 022
# Newer versions give an inode to a file of their own by default.
truncate -s 64M probe
if mke2fs -qn -t ext4 -O orphan_file probe; then
    printf '[fs_types]\next4 = {\nfeatures = has_journal,extent,orphan_file\ninode_size = 256\n}\n' > mke2fs.conf
    export MKE2FS_CONFIG=../mke2fs.conf
fi
files() {
    mkdir -p $1/{boot/EFI,root/etc,store/package}
    for number in $2; do echo $number | tee $1/boot/EFI/file-$number > $1/store/package/file-$number; done
    ln -s nowhere $1/store/link
    printf 'store/%s\n' link package > $1/paths
}
files a "$(seq 40)"
cp a/store/package/{file-1,twin}
head -c 1M /dev/zero > a/store/package/zeros
(cd a; bash -s boot root paths disk) < "$0"

sleep 2
files b "$(seq 40 -1 1)"
ln b/store/package/{file-1,twin}
truncate -s 1M b/store/package/zeros
user=
if [ $UID = 0 ]; then chown -R 65534 b; user='setpriv --reuid 65534 --regid 65534 --clear-groups'; fi
(cd b; TZ=EAST-9 TMPDIR=/dev/shm $user bash -s boot root paths disk) < "$0"

cmp a/disk b/disk
test "$(mtype -i a/disk@@1M ::EFI/file-7)" = 7
test "$(debugfs -R 'cat /nix/store/package/file-9' "a/disk?offset=$((257 << 20))")" = 9
"#;

pub(super) fn check(folder: &Path) -> Result<()> {
    if let Some((command, package)) = TOOLS.iter().find(|it| !tools::provided(it.0, it.1)) {
        println!("SKIPPED: the disk images: no {command} here (package {package})");
        return Ok(());
    }
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(folder)?;
    let mut shell = Command::new("bash");
    shell.current_dir(folder).args(["-ec", SCRIPT]);
    output_of(shell.arg(root().join("nix/make-disk.sh")))?;
    Ok(fs::remove_dir_all(folder)?)
}
