# Starts the replica of a machine image from the systemd credentials electrode.*: sh start-replica.sh ELECTRODE.
set -eu
electrode=$1
credentials=${CREDENTIALS_DIRECTORY:-/nonexistent}

# After exit code 2 systemd doesn't start the unit again.
refuse() {
    echo "electrode: credential electrode.$1: $2, then run \`systemctl restart electrode\`" >&2
    exit 2
}

# The replica finds its secret files in this directory, under their names without the prefix.
export CREDENTIALS_DIRECTORY="$RUNTIME_DIRECTORY/credentials"
rm -rf "$CREDENTIALS_DIRECTORY"
mkdir "$CREDENTIALS_DIRECTORY"

# A misspelt key must not leave the group open, so an unknown name is an error.
for file in "$credentials"/electrode.*; do
    [ -e "$file" ] || continue
    name=${file##*/electrode.}
    case $name in
    config | index | options) ;;
    group-key | client-keys | resp-users | resp-tls | resp-sentinel-password) ln -s "$file" "$CREDENTIALS_DIRECTORY/$name" ;;
    *) refuse "$name" "unknown; remove it, or rename it to electrode.config, .index, .options, .group-key, .client-keys, .resp-users, .resp-tls or .resp-sentinel-password" ;;
    esac
done

for name in config index; do
    [ -e "$credentials/electrode.$name" ] ||
        refuse "$name" "missing; pass it to the machine or write /etc/credstore/electrode.$name"
done

# The text of a credential, by the reader that the command has for all files that people edit.
text() {
    [ ! -e "$credentials/electrode.$1" ] ||
        "$electrode" check --print "$credentials/electrode.$1" || refuse "$1" "invalid; correct it"
}
index=$(text index)
options=$(text options)

# Words are split at white space, and never expanded.
set -f
index=$(printf '%s ' $index)
index=${index% }
case $index in
'' | *[!0-9]*) refuse index "\"$index\" is not a number; give this replica's place in electrode.config, from 0" ;;
esac

# A log in memory would count as one on disk, and a reboot of a majority would lose acknowledged writes.
case $(stat -L -f -c %T "$STATE_DIRECTORY") in
tmpfs | ramfs)
    case $(printf ' %s ' $options | tr -s ' =' ' ') in
    *' --durability memory '*) ;;
    *) refuse options "$STATE_DIRECTORY is in memory, so a reboot would lose the log; attach a disk with an ext4 file system labelled electrode and reboot, or accept the loss with --durability memory" ;;
    esac
    ;;
esac

"$electrode" check --config "$credentials/electrode.config" > /dev/null || refuse config "invalid; correct it"
# Commands on this machine read this copy, and find the key beside it.
cat "$credentials/electrode.config" > "$RUNTIME_DIRECTORY/config.txt"
rm -f "$RUNTIME_DIRECTORY/group-key"
[ ! -e "$credentials/electrode.group-key" ] || cat "$credentials/electrode.group-key" > "$RUNTIME_DIRECTORY/group-key"

exec "$electrode" replica --config "$RUNTIME_DIRECTORY/config.txt" --index "$index" $options
