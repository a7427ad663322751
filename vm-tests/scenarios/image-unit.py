# The unit of the machine images, as nix/golden has it, under Debian's systemd. Its credentials are in
# /etc/credstore, where cloud-init writes them. The other two replicas run on the same machine.
start_all()
machine.wait_for_unit("multi-user.target")
image = json.loads(machine.succeed("cat /run/packages/image.json"))
CONFIG = f"--config {image['configFile']}"
machine.succeed(
    "dpkg --install /run/packages/electrode.deb 2>&1",
    "install -D -m 444 /run/packages/start-replica.sh /nix/store/electrode-start",
    "install -m 644 /run/packages/image.service /etc/systemd/system/electrode.service",
    "systemctl daemon-reload && mkdir -p -m 700 /etc/credstore",
    timeout=60,
)


def provide(name: str, text: str) -> None:
    machine.succeed(f"(umask 077; echo {shlex.quote(text)} > /etc/credstore/electrode.{name})")


with subtest("without its credentials it names the first that is missing, and isn't restarted"):
    machine.fail("systemctl start electrode 2>&1", timeout=60)
    machine.wait_until_succeeds("journalctl -u electrode | grep 'credential electrode.config: missing'", timeout=30)
    assert machine.get_unit_property("electrode.service", "ActiveState") == "failed"

with subtest("with them it joins a group that encrypts"):
    provide("config", "\n".join(f"replica 192.168.1.1:{port}" for port in (7700, 7701, 7702)) + "\nencrypt")
    provide("index", "0")
    provide("options", "--accelerate none --timeout-factor 10")
    provide("group-key", "00112233445566778899aabbccddeeff")
    for index in (1, 2):
        machine.succeed(
            f"systemd-run --quiet --unit=other-{index} /usr/bin/electrode replica --index {index}"
            f" --config /etc/credstore/electrode.config --state-dir /root/state-{index} --accelerate none"
            " --timeout-factor 10 --group-key-file /etc/credstore/electrode.group-key"
        )
    machine.succeed("systemctl restart electrode", timeout=60)
    machine.succeed(f"electrode wait-normal {CONFIG} --all --timeout 300", timeout=60)
    machine.succeed(f"electrode client {CONFIG} --timeout 60 put greeting hello", timeout=30)
    machine.fail("journalctl -u electrode | grep 'other users can read it'")

with subtest("commands find the configuration while it is stopped, and it restarts from its disk"):
    machine.succeed("systemctl stop electrode && ls /var/lib/private/electrode/*", timeout=60)
    assert machine.succeed(f"electrode client {CONFIG} --timeout 60 get greeting", timeout=30).strip() == "hello"
    machine.succeed("systemctl start electrode", timeout=60)
    machine.succeed(f"electrode wait-normal {CONFIG} --all --timeout 300", timeout=60)
