# The steps of the scenarios that run the manual's NixOS set-up (nix/vm-manual.nix). It runs after prelude.py.
import contextlib
import re

replicas = [replica0, replica1, replica2]
HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
SECRETS = {"group-key": "electrode-group-key", "resp-users": "electrode-users", "resp-tls.pem": "electrode-tls.pem"}
GROUP = "--config config.txt --timeout 20"
# Under the plain runner the machines have Debian, and this has their part of nix/vm-manual-debian.nix.
debian: dict = {}


def printed(with_text: str) -> str:
    """The one block of production.md and backups.md with this text. The command is installed already."""
    page = client.succeed("cat /run/packages/production.md /run/packages/backups.md")
    (block,) = [block for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL) if with_text in block]
    return "bash -c " + shlex.quote(block.replace("dpkg --install electrode_*.deb", "")) + " 2>&1"


def write_file(machine, path: str, text: str) -> None:
    machine.succeed(f"printf %s {shlex.quote(text)} > {path}")


def install_secrets() -> None:
    texts = {target: shlex.quote(client.succeed(f"cat {name}")) for name, target in SECRETS.items()}
    writes = "; ".join(f"printf %s {text} > new; mv new {target}" for target, text in texts.items())
    for replica in replicas:
        replica.succeed(f"umask 077; mkdir -p /var/lib/secrets; cd /var/lib/secrets; {writes}")


def prepare_debian(machine) -> None:
    machine.succeed(
        "dpkg --extract /run/packages/electrode.deb package && mv package/usr/bin/electrode /usr/bin",
        "install -D /run/packages/files.sh /nix/store/electrode-files && mkdir /etc/electrode",
        f"ip address add $(echo {debian[machine.name]['address']}/24 | tee /etc/second-address) dev eth1",
        timeout=60,
    )


def deploy(replica, name: str) -> None:
    """Switches to the manual's configuration, `printed`, or to a deployment of nix/vm-manual.nix.

    A machine of NixOS's driver always boots `printed`.
    """
    if not debian:
        system = "/run/booted-system" + ("" if name == "printed" else f"/etc/deployments/{name}")
        replica.succeed(f"{system}/bin/switch-to-configuration test 2>&1", timeout=600)
        return
    deployment = debian[replica.name]["deployments"][name]
    command = "grep -s ^ExecStart /etc/systemd/system/electrode.service"
    before = replica.execute(command)
    for path, text in deployment["files"].items():
        write_file(replica, path, text)
    for path, target in deployment["links"].items():
        replica.succeed(f"ln -sf {target} {path}")
    for unit, text in deployment["units"].items():
        write_file(replica, f"/etc/systemd/system/{unit}.service", text)
    wanted = " ".join(unit for unit, text in deployment["units"].items() if "WantedBy" in text)
    replica.succeed(f"systemctl enable nftables {wanted} 2>&1", timeout=60)
    if replica.execute(command) != before:
        replica.succeed("systemctl try-restart electrode", timeout=600)
    replica.succeed(f"systemctl start --no-block nftables {wanted}")


def wait_group() -> None:
    client.succeed("electrode wait-normal --config config.txt --all --timeout 900 2>&1", timeout=1000)


def processes() -> list[str]:
    return [replica.succeed("systemctl show -p MainPID electrode") for replica in replicas]


def redis_cli(host: str, command: str, files: str = ".") -> str:
    """A command of the user `app`, with the password in that directory."""
    login = f"--user app --pass $(sed 's/.*>//; s/ .*//' {files}/resp-users) --no-auth-warning"
    return f"redis-cli -c --tls --cacert certificate.pem -h {host} {login} {command} 2>&1"


def wait_writes() -> None:
    """Waits for enough further writes to reach every shard."""
    wanted = int(client.succeed("wc -l < acknowledged")) + 8
    wait = f"until [ $(wc -l < acknowledged) -ge {wanted} ]; do [ ! -e exit-code ] && [ $SECONDS -lt 600 ] || exit"
    code, _ = client.execute(f"{wait}; sleep 2; done", timeout=700)
    assert code == 0, client.succeed("tail -n 30 writer.log")


@contextlib.contextmanager
def writing():
    """redis-py writes before, during and after the block. Then it has to find all that was ever acknowledged."""
    kind = "$(grep -q ^cluster config.txt && echo cluster || echo sentinel)"
    client.succeed("rm -f stop exit-code; touch acknowledged")
    in_background(f"python3 /run/packages/redis_writer.py {kind} > writer.log 2>&1; echo $? > exit-code")
    wait_writes()
    yield
    wait_writes()
    client.succeed("touch stop; until [ -s exit-code ]; do sleep 1; done", timeout=600)
    assert client.succeed("cat exit-code") == "0\n", client.succeed("tail -n 30 writer.log")


def create_group(scenario: str) -> None:
    start_all()
    for machine in machines:
        machine.wait_for_unit("multi-user.target")
    if client.execute("test -e /etc/NIXOS")[0] != 0:
        debian.update(json.loads(client.succeed("cat /run/packages/manual.json"))[scenario])
        for machine in machines:
            prepare_debian(machine)
    client.succeed(printed("electrode init"), timeout=120)
    install_secrets()
    for replica in replicas:
        deploy(replica, "printed")
        # A later crash must not lose the set-up. Electrode has to sync its own files.
        replica.succeed("sync")
    write_file(client, "config.txt", replica0.succeed("cat /etc/electrode/config.txt"))
    wait_group()


def check_access(shards: int) -> None:
    assert client.succeed(redis_cli(HOSTS[0], "set first 1")).strip() == "OK"
    assert "NOPERM" in client.succeed(redis_cli(HOSTS[1], "flushall"))
    assert "NOAUTH" in client.succeed(f"redis-cli --tls --cacert certificate.pem -h {HOSTS[2]} get first")
    client.fail(f"redis-cli -h {HOSTS[2]} -e ping")
    client.succeed(f"electrode client {GROUP} get first")
    replica0.succeed(f"electrode client {CONFIG} --timeout 20 get first")
    client.succeed("grep -v encrypt config.txt > stranger.txt")
    client.fail("electrode client --config stranger.txt --timeout 20 get first")
    for port in [9099, *range(9100, 9100 + shards)]:
        ask = f"exec 3<>/dev/tcp/{HOSTS[2]}/{port}; printf 'GET /metrics HTTP/1.0\\r\\n\\r\\n' >&3"
        client.wait_until_succeeds(f"{ask}; grep -c ^electrode_ <&3", timeout=120)
    # Without a firewall, the connection to the next shard's port would be refused at once.
    assert client.execute(f"timeout 5 bash -c ': < /dev/tcp/{HOSTS[2]}/{6379 + shards}'")[0] == 124
    for replica in replicas:
        loaded = f"test $(journalctl -t electrode | grep -c 'fast path on') -ge {shards}"
        replica.succeed(f"until {loaded}; do sleep 5; done", timeout=600)


def fail_over() -> None:
    roles = [client.succeed(redis_cli(host, "role")).split()[0] for host in HOSTS]
    primary = replicas[roles.index("master")]
    primary.crash()
    wait_writes()
    primary.start()
    wait_group()


def io_thread_wakeups(replica) -> int:
    status = "$(grep -ls '^Name:.io-[0-9]' /proc/[0-9]*/task/*/status)"
    return sum(map(int, replica.succeed(f"sed -n 's/^voluntary_ctxt_switches://p' /dev/null {status}").split()))


def check_io_threads() -> None:
    """The I/O threads of each machine serve a client, under the unit's restrictions."""
    for replica, host in zip(replicas, HOSTS, strict=True):
        before = io_thread_wakeups(replica)
        # Forced threads take turns with the replica's thread, so the pings have to last for several turns.
        assert client.succeed(redis_cli(host, "-r 50 -i 0.01 ping")).split() == ["PONG"] * 50
        assert io_thread_wakeups(replica) > before


def change_configuration() -> None:
    before = processes()
    for replica in replicas:
        # Emulated clients are too slow for the load from which connections use the threads.
        replica.succeed("systemctl set-environment ELECTRODE_TEST_FORCE_IO_THREADS=1")
        deploy(replica, "changed")
        wait_group()
    assert all(old != new for old, new in zip(before, processes(), strict=True))
    limit = client.succeed(f"electrode config {GROUP} --group-key-file group-key get memory-limit")
    assert limit.split() == ["memory-limit", str(256 << 20)], limit


def key_hashes() -> list[str]:
    return re.findall(r'"keys":\s*(\[.*?\])', client.execute(f"electrode status {GROUP} --json")[1], re.DOTALL)


def rotate_group_key() -> None:
    """Follows "Rotation" in docs/operating/security.md."""
    client.succeed("cp group-key old-key && electrode keygen new-key")
    before, hashes = processes(), key_hashes()
    assert len(hashes) >= len(replicas), hashes

    def is_everywhere(_last: bool) -> bool:
        found = key_hashes()
        if found != found[:1] * len(hashes) or found in ([], hashes):
            return False
        hashes[:] = found
        return True

    for keys in ("old-key new-key", "new-key old-key", "new-key"):
        client.succeed(f"umask 077; cat {keys} > group-key")
        install_secrets()
        retry(is_everywhere, 300)
    client.fail(f"electrode client {GROUP} --client-key-file old-key get first")
    assert processes() == before


def change_password_and_certificate() -> None:
    before = processes()
    client.succeed(
        "mkdir old new && cp resp-users old",
        f"cd new && {printed('electrode init')} && mv resp-users resp-tls.pem certificate.pem ..",
        timeout=120,
    )
    install_secrets()
    for host in HOSTS:
        client.wait_until_succeeds(redis_cli(host, "get first") + " | grep -x 1", timeout=300)
        assert "WRONGPASS" in client.execute(redis_cli(host, "get first", "old"))[1]
    assert processes() == before


def reboot_all() -> None:
    for replica in replicas:
        replica.shutdown()
    start_all()
    wait_group()


def wait_archived(key: str) -> None:
    """Waits until the archive has new writes with this name, in each of two shards."""
    for tag in ("{a}", "{b}"):
        listed = f"electrode archive /var/lib/private/electrode-archive --list --command set | grep -F {tag}{key}"

        def is_listed(_last: bool, name: str = tag + key, listed: str = listed) -> bool:
            client.succeed(redis_cli(HOSTS[0], f"set {name} 1"))
            return replica2.execute(listed)[0] == 0

        retry(is_listed, 300)


def restore() -> None:
    """Follows "While replicas are stopped" in nixos.md, with the commands of "Restore" in backups.md."""
    wait_archived("last")
    replica2.succeed(printed("--output latest.backup"), timeout=120)
    backup = replica2.succeed("tar -cz latest.backup | base64 -w 0")
    assert client.succeed(redis_cli(HOSTS[0], "set first lost")).strip() == "OK"
    for replica in replicas:
        replica.succeed("systemctl stop electrode", timeout=300)
    for replica in replicas:
        deploy(replica, "stopped")
        assert replica.execute("systemctl is-active electrode")[1].strip() == "inactive"
    for replica in replicas:
        # A terminal takes only short lines.
        for start in range(0, len(backup), 2000):
            replica.succeed(f"echo {backup[start : start + 2000]} >> backup.base64")
        restoring = "SOURCE=latest.backup " + printed("--replace")
        replica.succeed("base64 -d backup.base64 | tar -xz", restoring, timeout=120)
    wait_group()
    assert client.succeed(redis_cli(HOSTS[0], "get first")).strip() == "1"
    before = processes()
    for replica in replicas:
        deploy(replica, "printed")
    assert processes() == before


def follow_manual(scenario: str, shards: int) -> None:
    with subtest("the group starts, and only the application's user and the opened ports get through"):
        create_group(scenario)
        check_access(shards)
    with writing():
        with subtest("writes go on when the primary's machine crashes"):
            fail_over()
        with subtest("a changed configuration is deployed, one machine at a time"):
            change_configuration()
        with subtest("the group key changes without a restart"):
            rotate_group_key()
    with subtest("the changed configuration's I/O threads serve the clients"):
        check_io_threads()
    with subtest("the password and the certificate change without a restart"):
        change_password_and_certificate()
    with subtest("all machines reboot"), writing():
        reboot_all()
    with subtest("the group is restored from its archive, and a new archive follows it"):
        restore()
        with writing():
            wait_archived("restored")
