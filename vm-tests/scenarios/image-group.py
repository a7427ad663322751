# Follows "Machine images" in docs/operating/nixos.md, with its commands. Debian stands in for NixOS: it gets the
# images' unit and their evaluated settings for cloud-init and sshd. replica0 is set up by the
# hypervisor's credentials, the others by cloud-init.
import re
import shlex
import textwrap

OPTIONS = "--timeout-factor 10"
GET = "electrode client --timeout 60 get greeting"
start_all()
page = replica0.succeed("cat /run/packages/nixos.md")
image = json.loads(replica0.succeed("cat /run/packages/image.json"))
CONFIG = f"--config {image['configFile']}"


def commands(with_text: str) -> str:
    """The page's one block of commands with this text, for these machines."""
    (block,) = [block for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL) if with_text in block]
    return textwrap.dedent(block).replace("10.0.0.", "192.168.1.")


def write(machine: object, path: str, text: str) -> None:
    machine.succeed(f"mkdir -p $(dirname {path}) && printf %s {shlex.quote(text)} > {path}")


def by_ssh(number: int, command: str) -> str:
    ssh = f"ssh -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null root@192.168.1.{number}"
    replica0.wait_until_succeeds(f"{ssh} true", timeout=60)
    return replica0.succeed(f"{ssh} {shlex.quote(command)}", timeout=90)


def power_cycle() -> None:
    for machine in machines:
        machine.crash()
    start_all()


for machine in machines:
    machine.succeed(
        "dpkg --install /run/packages/electrode.deb 2>&1",
        "install -D -m 444 /run/packages/start-replica.sh /nix/store/electrode-start",
        "install -m 644 /run/packages/image.service /etc/systemd/system/electrode.service",
        "systemctl enable electrode 2>&1",
        # NixOS's name for the stage that writes files.
        "ln -s /usr/lib/systemd/system/cloud-init-network.service /etc/systemd/system/cloud-init.service",
        # Otherwise Debian itself copies the credential with root's SSH keys.
        "ln -s /dev/null /etc/tmpfiles.d/provision.conf",
        timeout=60,
    )
    write(machine, "/etc/environment", f"ELECTRODE_CONFIG={image['configFile']}\n")
    # These machines have no cloud, and the runner sets their addresses.
    settings = image["cloudInit"] | {"datasource_list": ["NoCloud", "None"], "network": {"config": "disabled"}}
    write(machine, "/etc/cloud/cloud.cfg.d/99-image.cfg", json.dumps(settings))
    write(machine, "/etc/ssh/sshd_config.d/image.conf", "".join(f"{line}\n" for line in image["sshd"]))

with subtest("the page's user data is valid"):
    replica0.succeed("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519", commands("#cloud-config"))
    replica0.succeed("cloud-init schema --config-file user-data-0 2>&1", timeout=60)
    for index, machine in [(1, replica1), (2, replica2)]:
        write(machine, "/var/lib/cloud/seed/nocloud/user-data", replica0.succeed(f"cat user-data-{index}"))
        write(machine, "/var/lib/cloud/seed/nocloud/meta-data", f"instance-id: {machine.name}\n")
        write(machine, "/etc/credstore/electrode.options", OPTIONS)

with subtest("the group starts from user data and credentials"):
    files = {
        "config.txt": replica0.succeed("grep -o -e 'replica .*:51510' -e 'encrypt$' user-data-0"),
        "group-key": replica0.succeed("grep -oE '\\b[0-9a-f]{32}\\b' user-data-0"),
        "id_ed25519.pub": replica0.succeed("cat ~/.ssh/id_ed25519.pub"),
    }
    for name, text in files.items():
        (replica0.plan.folder / name).write_text(text)
    arguments = [word.replace("file=", f"file={replica0.plan.folder}/") for word in commands("-smbios").split()]
    arguments += ["-smbios", f"type=11,value=io.systemd.credential:electrode.options={OPTIONS}"]
    replica0.qemu_arguments = arguments
    # The hypervisor's credential takes precedence.
    write(replica0, "/etc/credstore/electrode.index", "2")
    for machine in machines:
        machine.succeed("sync")
    power_cycle()
    for machine in machines:
        machine.wait_for_unit("electrode.service")
        assert machine.get_unit_property("electrode.service", "NRestarts") == "0"
        machine.fail("journalctl -u electrode | grep -e 'other users can read it' -e 'credential electrode'")
        machine.succeed("test -s /run/electrode/credentials/group-key")

with subtest("root logs in by SSH key, and the commands there find the group"):
    login, *there = commands("ssh root@").strip().splitlines()
    assert login == "ssh root@192.168.1.1", login
    by_ssh(1, "electrode wait-normal --all --timeout 600 && " + " && ".join(there))
    for number in (2, 3):
        assert by_ssh(number, GET).strip() == "hello"

with subtest("every kernel helps"):
    loaded = wait_loaded(replica0, CONFIG)
    assert all(report["accelerated"]["ingress"] != "off" for report in loaded), loaded

with subtest("after a power cut the machines keep root's key, their settings and the data"):
    power_cycle()
    for machine in machines:
        machine.wait_for_unit("electrode.service")
    said = by_ssh(2, f"electrode wait-normal --all --timeout 600 >&2 && {GET}")
    assert said.strip() == "hello", said
