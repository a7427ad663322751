# "Add and remove shards" of docs/cluster.md under Debian's systemd: with the package's unit, and with that of the NixOS
# module as nix/golden has it. One machine is the whole cluster. An emulated one is too slow for more than two shards.
import re
import shlex

KEYS = 24
STATE = "/var/lib/private/electrode"
OPTIONS = "--accelerate none --durability adaptive --timeout-factor 40 --memory-limit-mib 512 --resp 0.0.0.0:6379"

start_all()
machine.wait_for_unit("multi-user.target")
machine.succeed(
    "dpkg --install /run/packages/electrode.deb 2>&1",
    "install -D -m 644 /run/packages/resizing.config.txt /nix/store/electrode",
    "install -m 644 /run/packages/resizing.config.txt /etc/electrode/config.txt",
    "install -m 444 /run/packages/files.sh /nix/store/electrode-files",
    "(umask 077; electrode keygen /etc/electrode/group-key)",
    f"printf 'ELECTRODE_INDEX=0\\nELECTRODE_OPTIONS={OPTIONS}\\n' > /etc/default/electrode",
    timeout=60,
)


def electrode(command: str, words: str) -> str:
    return f"electrode {command} {CONFIG} --group-key-file /etc/electrode/group-key --timeout 60 {words} 2>&1"


def resize(words: str) -> None:
    report = f"journalctl -u electrode -o cat | tail -n 30; electrode status {CONFIG} --timeout 10; false"
    machine.succeed(f"{electrode('cluster', words)} || {{ {report}; }}", timeout=120)


def count(expected: int) -> None:
    machine.succeed(electrode("cluster", "check"), timeout=60)
    commands = f"seq -f 'incr key:%g' {KEYS} | redis-cli -c | grep -v Redirected"
    replies = machine.succeed(commands, timeout=60)
    assert replies.split() == [str(expected)] * KEYS, replies


def wait_shards(shards: int) -> None:
    status = "systemctl show -p StatusText electrode"
    machine.wait_until_succeeds(f"{status} | grep '={shards} of {shards} shards are ready'", timeout=60)


def restore() -> None:
    """Runs the manual's commands of a restore for a replica's machine."""
    page = machine.succeed("cat /run/packages/backups.md")
    blocks = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    (block,) = [block for block in blocks if "--replace" in block]
    machine.succeed("systemctl stop electrode", f"SOURCE=latest.backup bash -c {shlex.quote(block)} 2>&1", timeout=60)
    machine.succeed("rm -r latest.backup")


for unit in ("the package's unit", "the NixOS module's unit"):
    with subtest(f"{unit}: a shard that has no memory or no port isn't added"):
        machine.succeed("systemctl start electrode", timeout=60)
        count(1)
        assert "add --memory-limit 256mb" in machine.fail(electrode("cluster", "add 1"), timeout=60)
        machine.succeed("systemd-run --quiet --unit=other systemd-socket-activate -l 6380 true")
        machine.wait_until_succeeds(f"electrode status {CONFIG} --json | grep -q 'blocked_port.:6380'", timeout=30)
        plan = electrode("cluster", "resize 2 --memory-limit 256mb").replace("--timeout 60", "--timeout 10")
        assert "port 6380" in machine.fail(plan, timeout=60)
        machine.succeed("systemctl stop other", f"test ! -e {STATE}/shard-1")

    with subtest(f"{unit}: an added shard outlasts a restart"):
        resize("resize 2 --memory-limit 256mb")
        machine.succeed("systemctl restart electrode", timeout=60)
        wait_shards(2)
        count(2)
        assert machine.succeed(electrode("config", "get memory-limit")).split() == ["memory-limit", str(256 << 20)]
        machine.succeed("journalctl -t electrode | grep 'serving Redis clients at 0.0.0.0:6380'")
        machine.succeed(electrode("backup", "--output latest.backup"), timeout=60)

    with subtest(f"{unit}: a removed shard stops, and its directory is retired"):
        resize("remove 1")
        wait_shards(1)
        machine.wait_until_succeeds(f"ls -d {STATE}/retired-shard-1-*", timeout=30)
        count(3)
        assert machine.get_unit_property("electrode.service", "NRestarts") == "0"

    with subtest(f"{unit}: a restore brings back all shards of the backup"):
        restore()
        wait_shards(2)
        count(3)

    machine.succeed(
        "systemctl stop electrode",
        f"rm -r {STATE}",
        "install -m 644 /run/packages/resizing.service /etc/systemd/system/electrode.service",
        "systemctl daemon-reload",
        timeout=60,
    )
