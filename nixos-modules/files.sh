# Gives a running unit the files that change outside of Nix, such as keys and certificates.
# systemd itself reads credentials only when a unit starts.
set -eu

# start COMMAND...: runs the command with a copy of its credentials, which `refresh` can change.
start() {
    rm -rf "$RUNTIME_DIRECTORY/credentials"
    cp -RL "$CREDENTIALS_DIRECTORY" "$RUNTIME_DIRECTORY/credentials"
    chmod u+w "$RUNTIME_DIRECTORY/credentials"
    export CREDENTIALS_DIRECTORY="$RUNTIME_DIRECTORY/credentials"
    exec "$@"
}

# The service can put links into its directory, so root doesn't write there.
# A preserved directory lies behind a link into /run/private, which only root can enter.
as_service() (
    cd "$RUNTIME_DIRECTORY"
    owner=$(stat -c %u:%g .)
    if [ "$owner" = "$(id -u):$(id -g)" ]; then
        "$@"
    else
        chroot --userspec="$owner" --groups= --skip-chdir / "$@"
    fi
)

# is_complete NAME:FILE...: whether every file has content. It names those that don't.
is_complete() {
    complete=true
    for pair; do
        if [ ! -s "${pair#*:}" ]; then
            echo "${pair#*:} is missing or empty, so it isn't used; install it" >&2
            complete=false
        fi
    done
    $complete
}

# refresh NAME:FILE...: replaces these credentials of the copy.
refresh() {
    for pair; do
        is_complete "$pair" || continue
        as_service /bin/sh -ec '
            umask 077
            cat > "$0.new"
            mv -f "$0.new" "$0"' "credentials/${pair%%:*}" < "${pair#*:}"
    done
}

# sums ACTION ACTION:FILE...: a line for each readable file with that action, which changes with its content.
sums() {
    wanted=$1
    shift
    for pair; do
        shift
        [ "${pair%%:*}" != "$wanted" ] || set -- "$@" "${pair#*:}"
    done
    [ $# = 0 ] || sha256sum -- "$@" 2> /dev/null || true
}

# watch UNIT SECONDS ACTION:FILE...: reads the files, then reloads or restarts the unit in the background whenever
# one has changed. It compares contents: tools for secrets replace links and rewrite unchanged files.
# The action `report` only logs: a file changes on all machines at once, and replicas must not restart together.
watch() {
    unit=$1 seconds=$2
    shift 2
    reloaded=$(sums reload "$@") restarted=$(sums restart "$@") reported=$(sums report "$@")
    before= handled="$reloaded $restarted $reported"
    while sleep "$seconds"; do
        reload=$(sums reload "$@") restart=$(sums restart "$@") report=$(sums report "$@")
        # A file that differs from the last look may be half written.
        if [ "$reload $restart $report" != "$before" ] || [ "$before" = "$handled" ]; then
            before="$reload $restart $report"
            continue
        fi
        state=$(systemctl is-active "$unit") || true
        case $state in
        active | activating | failed) ;;
        *) continue ;;
        esac
        if [ "$state" = active ] && [ "$report" != "$reported" ]; then
            echo "a file has changed that $unit reads only at its start: restart one machine at a time"
        fi
        reported=$report
        # With a wrong key a replica never finishes its start, and takes no reload. Without a file it can't start again.
        if { [ "$state" != active ] || [ "$restart" != "$restarted" ]; } && is_complete "$@"; then
            echo "a file has changed: restarting $unit"
            systemctl --no-block restart "$unit" || continue
            reloaded=$reload restarted=$restart
        elif [ "$state" = active ] && [ "$reload" != "$reloaded" ]; then
            echo "a file has changed: reloading $unit"
            systemctl reload "$unit" || continue
            reloaded=$reload
        elif [ "$state" = activating ]; then
            continue
        fi
        handled=$before
    done &
}

"$@"
