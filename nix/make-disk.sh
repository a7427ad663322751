# make-disk.sh BOOT ROOT PATHS OUTPUT writes a raw disk with two partitions: the EFI system partition with the directory
# BOOT, and ext4 with the directory ROOT and the store paths that the file PATHS lists.
#
# Only the files' names, contents and modes reach the disk. Their times, owners, hard links, holes and order don't, since
# those differ between builders. It needs neither root nor a virtual machine.
set -euo pipefail
boot=$1 root=$2 paths=$3 output=$4

umask 022
# FAT has no earlier time than 1980. Files in the Nix store have the time 1.
export LC_ALL=C TZ=UTC SOURCE_DATE_EPOCH=315532800 E2FSPROGS_FAKE_TIME=315532800
boot_mib=256 free_mib=512 bytes_per_inode=16384

work=$(mktemp -d)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT
chmod g-s "$work"
# New files inherit these attributes, and mke2fs copies them. A file system refuses those that it doesn't have.
for attribute in A C D P S T c d j m t x; do
    chattr "-$attribute" "$work" 2> /dev/null || true
done

# uuid PURPOSE: one that depends only on the names of the store paths.
uuid() {
    { echo "$1"; sed 's|.*/||' "$paths" | sort; } | sha256sum |
        sed -E 's/(.{8})(.{4})(.{3})(.{3})(.{12}).*/\1-\2-4\3-8\4-\5/'
}

truncate -s ${boot_mib}M "$work/boot.fat"
mkfs.vfat --invariant -F 32 -n ESP -i "$(uuid fat | cut -c -8)" "$work/boot.fat"
find -L "$boot" -mindepth 1 -printf '%P\n' | sort | while read -r name; do
    if [ -d "$boot/$name" ]; then
        mmd -i "$work/boot.fat" "::$name"
    else
        mcopy -i "$work/boot.fat" "$boot/$name" "::$name"
    fi
done
fsck.vfat -n "$work/boot.fat"

mkdir -p "$work/root/nix/store"
cp -RPT "$root" "$work/root"
xargs -d '\n' cp -RP -t "$work/root/nix/store" < "$paths"

# `du` and the size of a directory would depend on the builder's file system. A tenth is for ext4's own data.
root_mib=$(find "$work/root" -type f -printf '%s\n' -o -printf '0\n' |
    awk -v free=$free_mib -v inode=$bytes_per_inode '
        { bytes += $1 + 4096 }
        END { print int((bytes > NR * inode ? bytes : NR * inode) * 1.1 / 1048576) + free }')
truncate -s "${root_mib}M" "$work/root.ext4"
mke2fs -q -t ext4 -T default -b 4096 -i $bytes_per_inode -L nixos -U "$(uuid ext4)" -d "$work/root" \
    -E "hash_seed=$(uuid hash),no_copy_xattrs,nodiscard,lazy_itable_init=1,lazy_journal_init=1" "$work/root.ext4"
# The root directory is inode 2. The other files are numbered from 12 without gaps, and some are ext4's own.
last=$(dumpe2fs -h "$work/root.ext4" | awk '/^Inode count:/ { n += $3 } /^Free inodes:/ { n -= $3 } END { print n }')
for inode in 2 $(seq 12 $last); do
    printf "set_inode_field <$inode> %s\n" 'uid 0' 'gid 0' 'atime @1' 'ctime @1' 'mtime @1'
done > "$work/commands"
echo 'set_super_value kbytes_written 0' >> "$work/commands"
debugfs -w -f "$work/commands" "$work/root.ext4" > /dev/null
e2fsck -fn "$work/root.ext4"

# The first and the last MiB hold the partition table.
truncate -s $((boot_mib + root_mib + 2))M "$output"
sfdisk --quiet --no-reread --no-tell-kernel "$output" << END
label: gpt
label-id: $(uuid disk)
start=1MiB, size=${boot_mib}MiB, type=uefi, name=ESP, uuid=$(uuid boot)
start=$((1 + boot_mib))MiB, size=${root_mib}MiB, type=linux, name=primary, uuid=$(uuid root)
END
dd if="$work/boot.fat" of="$output" bs=1M seek=1 conv=notrunc,sparse status=none
dd if="$work/root.ext4" of="$output" bs=1M seek=$((1 + boot_mib)) conv=notrunc,sparse status=none
