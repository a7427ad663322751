"""One QEMU process: its arguments, its monitor, its root shell, its disk."""

import json
import os
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from errors import RunnerFailed, ScenarioFailed
from process import spawn

# The file is sparse, and a replica stores little.
DISK_MIB = 64

# The model that gets several queues. QEMU has those only on a tap device.
QUEUED = "virtio-net-pci"

# One queue for each of two processors, and one more each for XDP_TX.
QUEUES = 4


class Board(NamedTuple):
    """The machine for one architecture."""

    package: str
    machine: str
    cpu: str
    console: str
    # `multi`: each emulated processor has a thread of its own.
    threads: str


BOARDS = {
    # With a thread for each processor, QEMU 7.2 may keep its translation of code that another one
    # changes meanwhile. Linux then meets a breakpoint that it has removed, and panics ("Oops: int3").
    "x86_64": Board("qemu-system-x86", "q35", "max,-cx16", "ttyS0", "single"),
    # `max` has pointer authentication, whose emulation is slow.
    "aarch64": Board("qemu-system-arm", "virt,gic-version=3", "neoverse-n1", "ttyAMA0", "multi"),
}


class Qemu:
    """A running virtual machine. The kernel ends it when the runner ends."""

    def __init__(self, plan, name: str, number: int, names: list[str], cable, log: Path, more: list[str]) -> None:
        self.disk = plan.folder / f"{name}.disk"
        if not self.disk.exists():
            make_disk(self.disk, plan.disk)
        self._monitor_file = None
        self._used = 0.0
        self.monitor, monitor = socket.socketpair()
        self.shell, shell = socket.socketpair()
        board = BOARDS[plan.architecture]
        words = [
            f"console={board.console}",
            "panic=-1",
            "quiet",
            "loglevel=4",
            "rdinit=/init",
            "net.ifnames=0",
            "mitigations=off",
            "nokaslr",
            "random.trust_cpu=on",
            # The runner uses the consoles itself.
            "systemd.getty_auto=no",
            "systemd.show_status=no",
            # On a busy host the emulated timer may be too late for the kernel's check, which then
            # panics.
            "no_timer_check",
            f"electrode.machine={name}",
            f"electrode.machines={','.join(names)}",
            f"electrode.slowness={plan.slowness}",
        ]
        accelerator = {
            "tcg": ["-accel", f"tcg,thread={board.threads}", "-cpu", board.cpu],
            "kvm": ["-accel", "kvm", "-cpu", "host"],
        }[plan.accelerator]
        arguments = [
            plan.qemu,
            "-name", name,
            "-nodefaults",
            "-no-user-config",
            "-no-reboot",
            "-display", "none",
            "-machine", board.machine,
            *accelerator,
            "-smp", str(plan.processors(names)),
            "-m", str(plan.memory_mib),
            "-kernel", str(plan.image),
            "-initrd", str(plan.archive),
            "-append", " ".join(words),
            "-chardev", f"file,id=serial,path={log},append=on",
            "-serial", "chardev:serial",
            "-chardev", f"socket,id=monitor,fd={monitor.fileno()}",
            "-mon", "chardev=monitor,mode=control",
            "-device", "virtio-serial-pci",
            "-chardev", f"socket,id=shell,fd={shell.fileno()}",
            "-device", "virtconsole,chardev=shell",
            "-drive", f"file={self.disk},format=raw,if=none,id=disk,cache=unsafe",
            "-device", "virtio-blk-pci,drive=disk",
            "-netdev", f"socket,id=net,fd={cable.fileno()}",
            "-device", f"virtio-net-pci,id=card,netdev=net,mac=52:54:00:12:01:{number:02x},romfile=",
        ]  # fmt: skip
        arguments = with_cards(arguments + more, plan.cards)
        fds = [monitor.fileno(), shell.fileno(), cable.fileno()]
        with open(log, "ab") as output:
            try:
                self.process = spawn(arguments, fds, output)
            except OSError as error:
                raise RunnerFailed(f"{plan.qemu} can't be started: {error}") from error
        for end in (monitor, shell):
            end.close()

    def command(self, name: str, /, **arguments) -> dict:
        """A command of QEMU's monitor (QMP)."""
        if self._monitor_file is None:
            self.monitor.settimeout(60)
            self._monitor_file = self.monitor.makefile("rw", encoding="utf-8")
            self._monitor_file.readline()
            self._ask({"execute": "qmp_capabilities"})
        return self._ask({"execute": name, "arguments": arguments})

    def _ask(self, question: dict) -> dict:
        try:
            self._monitor_file.write(json.dumps(question) + "\n")
            self._monitor_file.flush()
            while True:
                line = self._monitor_file.readline()
                if not line:
                    raise ScenarioFailed("QEMU closed its monitor")
                answer = json.loads(line)
                if "return" in answer:
                    return answer["return"]
                if "error" in answer:
                    raise ScenarioFailed(f"QEMU refuses {question}: {answer['error']}")
        except OSError as error:
            raise ScenarioFailed(f"QEMU's monitor doesn't answer: {error}") from error

    def cpu_seconds(self) -> float:
        """Seconds of processor time that it has used, as far as is known of one that has ended."""
        try:
            with open(f"/proc/{self.process.pid}/stat", encoding="utf-8") as file:
                fields = file.read().rsplit(")", 1)[1].split()
            self._used = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        except OSError:
            pass
        return self._used

    def running(self) -> bool:
        return self.process.poll() is None

    def wait(self, seconds: float) -> bool:
        """Whether the process has ended after so long at most."""
        try:
            self.process.wait(seconds)
            return True
        except subprocess.TimeoutExpired:
            return False

    def kill(self) -> None:
        """The power goes."""
        if self.running():
            self.process.kill()
        self.process.wait()
        for end in (self.monitor, self.shell):
            end.close()


def with_cards(command: list[str], cards: tuple[str, ...]) -> list[str]:
    """QEMU's command with two cards of each model, and a cable between them."""
    command, links = list(command), []
    for cable, model in enumerate(cards):
        if model == QUEUED:
            links.append(f"ip link add cable{cable} up type bridge")
        for end in (0, 1):
            plug = f"plug{cable}-{end}"
            card = f"{model},mac=52:54:00:13:{cable:02x}:{end:02x},romfile="
            backend = f"hubport,hubid={cable}"
            if model == QUEUED:
                links += [f"ip tuntap add {plug} mode tap multi_queue", f"ip link set {plug} master cable{cable} up"]
                card += f",mq=on,vectors={2 * QUEUES + 2}"
                backend = f"tap,ifname={plug},queues={QUEUES},script=no,downscript=no"
            command += ["-netdev", f"{backend},id={plug}"]
            # A PCI bus for each card: igb keeps places on its bus for virtual functions.
            command += ["-device", f"pcie-root-port,id=bus-{plug},chassis={2 * cable + end + 1}"]
            command += ["-device", f"{card},netdev={plug},bus=bus-{plug}"]
    if not links:
        return command
    # The namespaces give the rights for these devices, and take them along when QEMU ends.
    return ["unshare", "--map-root-user", "--net", "sh", "-ec", "; ".join([*links, 'exec "$@"']), "sh", *command]


def find(architecture: str) -> str:
    """The path of the QEMU for this architecture."""
    name = f"qemu-system-{architecture}"
    path = shutil.which(name)
    if path is None:
        raise RunnerFailed(f"{name} is missing (package {BOARDS[architecture].package})")
    return path


def available(qemu: str, cards: tuple[str, ...]) -> tuple[str, ...]:
    """The network cards of these models, without those that this QEMU doesn't have."""
    if not cards:
        return cards
    listed = subprocess.run([qemu, "-device", "help"], capture_output=True, text=True).stdout
    missing = {card for card in cards if f'name "{card}"' not in listed}
    for card in sorted(missing):
        print(f"SKIPPED: the network card {card}: this QEMU has none", file=sys.stderr, flush=True)
    return tuple(card for card in cards if card not in missing)


def make_disk(path: Path, system: Path | None = None) -> None:
    """An empty file system in a sparse file, or a copy of the system's."""
    if system is not None:
        copied = subprocess.run(
            ["cp", "--sparse=always", "--reflink=auto", str(system), str(path)], capture_output=True, text=True
        )
        if copied.returncode != 0:
            path.unlink(missing_ok=True)
            raise RunnerFailed(f"{path} can't be made: {copied.stderr.strip()}")
        return
    try:
        with open(path, "wb") as file:
            os.truncate(file.fileno(), DISK_MIB << 20)
        made = subprocess.run(
            ["mke2fs", "-q", "-F", "-t", "ext4", str(path)], capture_output=True, text=True
        )
    except OSError as error:
        raise RunnerFailed(f"{path} can't be made: {error}") from error
    if made.returncode != 0:
        raise RunnerFailed(f"mke2fs {path}: {made.stderr.strip()}")


def deadline(seconds: float) -> float:
    return time.monotonic() + seconds
