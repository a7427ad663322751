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

# The text of a credential without comments and carriage returns.
text() {
    [ ! -e "$credentials/electrode.$1" ] || sed -E 's/\r//g; s/(^|[[:space:]])#.*//' "$credentials/electrode.$1"
}

# Words are split at white space, and never expanded.
set -f
index=$(printf '%s ' $(text index))
index=${index% }
case $index in
'' | *[!0-9]*) refuse index "\"$index\" is not a number; give this replica's place in electrode.config, from 0" ;;
esac

"$electrode" check --config "$credentials/electrode.config" > /dev/null || refuse config "invalid; correct it"
# Commands on this machine read this copy.
cat "$credentials/electrode.config" > "$RUNTIME_DIRECTORY/config.txt"

exec "$electrode" replica --config "$RUNTIME_DIRECTORY/config.txt" --index "$index" $(text options)
