"""A container of the image in nix/oci-image.nix, without an engine. It has no seccomp profile."""

import os
import shlex
import subprocess
from pathlib import Path

from network import Host

ENTRYPOINT = "electrode"
WORKING_DIRECTORY = "/var/lib/electrode"
UNITS = {"m": 1 << 20, "Mi": 1 << 20, "g": 1 << 30, "Gi": 1 << 30}


def parse_bytes(text: str) -> int:
    unit = text.lstrip("0123456789")
    return int(text.removesuffix(unit)) * UNITS[unit]


class Container:
    def __init__(self, root: Path, binary: Path, log: Path) -> None:
        self.root = root
        self.log = log
        self.process: subprocess.Popen | None = None
        self.environment: dict[str, str] = {}
        self.working_directory = WORKING_DIRECTORY
        # The options of setpriv.
        self.privileges = ["--bounding-set=-all"]
        self.mounts: dict[str, tuple[Path, bool]] = {}
        for directory in ("etc", "sys", "cgroup", WORKING_DIRECTORY[1:]):
            (root / directory).mkdir(parents=True)
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        # The binary needs this machine's libraries.
        for path in filter(os.path.exists, ("/usr", "/lib", "/lib64", "/proc", "/dev")):
            self.mount(Path(path), path, is_writable=path == "/dev")
        self.mount(binary, f"/bin/{ENTRYPOINT}")

    def mount(self, source: Path, path: str, is_writable: bool = False) -> None:
        self.mounts[path] = (source, is_writable)

    def limit_memory(self, limit: str) -> None:
        """The container reads the limit as that of its cgroup. Nothing enforces it."""
        (self.root / "cgroup/memory.max").write_text(f"{parse_bytes(limit)}\n")

    def has_store_limit(self, host: Host) -> bool:
        """Whether the group limits its memory to three quarters of this container's."""
        limit = int((self.root / "cgroup/memory.max").read_text()) * 3 // 4
        setting = self.execute(host, [ENTRYPOINT, "config", "get", "memory-limit"])
        return setting.stdout.split() == ["memory-limit", str(limit)]

    def publish(self, addresses: dict[str, str]) -> None:
        """From now on exactly these names resolve."""
        hosts = self.root / "etc/hosts.new"
        hosts.write_text("".join(f"{address} {name}\n" for name, address in addresses.items()))
        hosts.rename(self.root / "etc/hosts")

    def command(self, host: Host, words: list[str]) -> list[str]:
        root = shlex.quote(str(self.root))
        binds = []
        # A mount point inside a volume is made in that volume.
        for path, (source, is_writable) in sorted(self.mounts.items()):
            point = root + shlex.quote(path)
            create = f"mkdir -p {point}" if source.is_dir() else f"install -D /dev/null {point}"
            binds.append(f"[ -e {point} ] || {create}")
            binds.append(f"mount --bind -o {'rw' if is_writable else 'ro'} {shlex.quote(str(source))} {point}")
        # The image has only the programs in /bin.
        run = ["chroot", str(self.root), "setpriv", *self.privileges, "--no-new-privs"]
        run += ["env", "-i", f"--chdir={self.working_directory}"]
        run += [f"{name}={value}" for name, value in self.environment.items()]
        run += [f"/bin/{words[0]}", *words[1:]]
        script = [
            f"mount --bind {root} {root}",
            *binds,
            f"mount -t sysfs -o ro sysfs {root}/sys",
            f"mount --bind -o ro {root}/cgroup {root}/sys/fs/cgroup",
            f"mount -o remount,bind,ro {root}",
            f"exec {shlex.join(run)}",
        ]
        return [*host.enter, "unshare", "--mount", "sh", "-ec", "\n".join(script)]

    def start(self, host: Host, arguments: list[str]) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command(host, [ENTRYPOINT, *arguments]), stdout=log, stderr=log)

    def execute(self, host: Host, words: list[str]) -> subprocess.CompletedProcess:
        return subprocess.run(self.command(host, words), text=True, capture_output=True)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self, grace_s: int) -> None:
        self.process.terminate()
        assert self.process.wait(grace_s) == 0, self.describe()

    def describe(self) -> str:
        return f"--- {self.log.stem}\n{self.log.read_text()[-1500:] if self.log.exists() else ''}"
