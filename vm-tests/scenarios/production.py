# Follows "With systemd" in docs/operating/production.md, backups.md and maintenance.md, with their own commands.
import re
import shlex

start_all()
replicas = [replica0, replica1, replica2]
page = archive.succeed("cat /run/packages/production.md /run/packages/backups.md /run/packages/maintenance.md")
# The machines get their addresses in the order of their names.
ADDRESSES = {"archive": 1, "replica0": 2, "replica1": 3, "replica2": 4}


def commands(with_text: str) -> str:
    """The page's one block of commands with this text, for these machines."""
    (block,) = [block for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL) if with_text in block]
    text = block.replace("10.0.0.1 10.0.0.2 10.0.0.3", "192.168.1.2 192.168.1.3 192.168.1.4").replace("eth0", "eth1")
    text = text.replace("ELECTRODE_OPTIONS=", "ELECTRODE_OPTIONS=--timeout-factor 10 ")
    return f"bash -c {shlex.quote(text)} 2>&1"


def copy(name: str) -> None:
    """Copies a file from the archive's machine to the replicas'."""
    content = archive.succeed(f"base64 -w 0 {name}")
    for replica in replicas:
        replica.succeed(f"echo {content} | base64 -d > {name}")


def redis(host: str, command: str, login: str) -> str:
    return f"redis-cli --tls --cacert certificate.pem -h {host} {login} -e {command}"


def master(sentinel: str) -> str:
    """The host that a replica's Sentinel port names."""
    ask = redis(f"192.168.1.{ADDRESSES[sentinel]}", "sentinel get-master-addr-by-name mymaster", "-p 26379")
    return archive.wait_until_succeeds(f"{ask} | grep 192", timeout=60).strip()


def as_app(sentinel: str, command: str) -> str:
    return redis(master(sentinel), command, "--user app --pass $(sed 's/.*>//; s/ .*//' resp-users) --no-auth-warning")


def check_group() -> None:
    """`doctor` finds nothing in the group."""
    said = replica0.succeed(commands("electrode doctor"), timeout=180)
    for subject in ("replicas", "durability", "group key", "encryption", "memory limit", "Redis users"):
        assert re.search(f"^ok +{subject} ", said, re.MULTILINE), said


with subtest("the group and its archive start"):
    for machine in machines:
        machine.wait_for_unit("multi-user.target")
        machine.succeed("cp /run/packages/electrode.deb electrode_0_amd64.deb")
    archive.succeed(commands("electrode init"), timeout=60)
    secrets = archive.succeed("cat group-key resp-users resp-tls.pem")
    archive.succeed(commands("electrode init"), timeout=60)
    assert archive.succeed("cat group-key resp-users resp-tls.pem") == secrets
    for name in ("config.txt", "group-key", "resp-tls.pem"):
        copy(name)
    # Without its users nobody could log in.
    replica0.fail(f"INDEX=0 {commands('ELECTRODE_INDEX')}", timeout=60)
    replica0.fail("systemctl is-enabled electrode")
    copy("resp-users")
    for index, replica in enumerate(replicas):
        replica.succeed(f"INDEX={index} {commands('ELECTRODE_INDEX')}", timeout=60)
    archive.succeed(commands("ELECTRODE_ARCHIVE_OPTIONS"), timeout=60)
    check_group()

with subtest("only the application's user may write, and it can't flush"):
    archive.succeed(as_app("replica0", "set first 1"))
    archive.fail(as_app("replica0", "flushall"))
    archive.fail(redis(master("replica0"), "get first", ""))
    archive.fail("grep replica config.txt > keyless.txt; electrode client --config keyless.txt --timeout 3 get first")

with subtest("Sentinel names another primary when the first one's machine crashes"):
    (primary,) = [it for it in replicas if master("replica0") == f"192.168.1.{ADDRESSES[it.name]}"]
    primary.crash()
    other = next(it.name for it in replicas if it is not primary)
    retry(lambda _last: master(other) != f"192.168.1.{ADDRESSES[primary.name]}", 60)
    archive.succeed(as_app(other, "incr first"))

with subtest("nothing is lost in a power cut of all machines"):
    for machine in machines:
        if machine is not primary:
            machine.crash()
    start_all()
    check_group()
    assert archive.succeed(as_app("replica0", "incr first")).strip() == "3"


def restore(value: str) -> None:
    """The group goes back to the archive's latest moment, where the key `first` has this value."""
    listed = "electrode archive /var/lib/private/electrode-archive --list --command set | grep -q last"
    archive.wait_for_unit("electrode-archive.service")
    archive.wait_until_succeeds(f"{as_app('replica0', 'set last 1')} && {listed}", timeout=60)
    archive.succeed(commands("--output latest.backup"), timeout=60)
    archive.succeed(as_app("replica0", "set first lost"))
    for replica in replicas:
        replica.succeed("systemctl stop electrode", timeout=60)
    restoring = f"SOURCE=latest.backup {commands('--replace')}"
    replica0.fail(f"rm -f latest.backup; {restoring}", timeout=60)
    replica0.succeed("test -d /var/lib/private/electrode && ! systemctl is-active electrode")
    copy("latest.backup")
    for replica in replicas:
        replica.succeed(restoring, timeout=60)
    check_group()
    assert archive.succeed(as_app("replica0", "get first")).strip() == value
    archive.wait_until_succeeds("ls -d /var/lib/private/electrode-archive/replaced-*", timeout=60)
    archive.succeed("rm -r /var/lib/private/electrode-archive/replaced-*")
    archive.wait_until_succeeds("electrode restore /var/lib/private/electrode-archive --check", timeout=60)


with subtest("the group is restored from its archive, in a rehearsal and once more"):
    restore("3")
    archive.succeed(as_app("replica0", "incr first"))
    restore("4")

with subtest("an upgrade returns when the new process has caught up"):
    process = replica1.succeed("systemctl show -p MainPID electrode")
    replica1.succeed(commands("--force-confold"), timeout=180)
    assert replica1.succeed("systemctl show -p MainPID electrode") != process
    replica1.succeed("systemctl is-active electrode")
    check_group()

with subtest("a lost machine is replaced by a start and one command"):
    replica2.crash()
    archive.succeed("echo replica 192.168.1.1:51510 >> config.txt")
    archive.succeed(f"INDEX=3 {commands('ELECTRODE_INDEX')}", timeout=60)
    replica0.succeed(f"NEW=192.168.1.1:51510 {commands('member replace')}", timeout=180)
    check_group()
