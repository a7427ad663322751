"""A Debian machine with the real systemd and dpkg, in namespaces.

It has this machine's /usr under an overlay, and otherwise empty directories in memory. systemd has no units but empty
targets, so it starts only what a package brings. It can't write to /proc/sys or /sys.
"""

import contextlib
import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

from network import Host, sh, wait

ROOT = """
mount -t tmpfs -o mode=755 tmpfs .
cd "$PWD"
mkdir -p usr upper work dev proc sys run root old etc/dpkg etc/systemd/system/service.d
mkdir -p var/log var/lib/dpkg/info var/lib/dpkg/updates
mkdir -m 1777 tmp var/tmp
mount -t overlay -o lowerdir=/usr,upperdir=upper,workdir=work overlay usr
for directory in system system-generators system-environment-generators; do
    mount -t tmpfs -o mode=755 tmpfs usr/lib/systemd/$directory
done
for target in sysinit basic multi-user network-online shutdown; do
    printf '[Unit]\\nDefaultDependencies=no\\n' > usr/lib/systemd/system/$target.target
done
for directory in bin sbin lib lib64; do ln -s usr/$directory $directory; done
cp -a /etc/alternatives /etc/ld.so.cache etc/
echo root:x:0:0::/root:/bin/sh > etc/passwd
echo root:x:0: > etc/group
echo 'hosts: files' > etc/nsswitch.conf
echo '127.0.0.1 localhost' > etc/hosts
systemd-id128 new > etc/machine-id
printf '[Service]\\nStandardOutput=append:/var/log/services\\n' > etc/systemd/system/service.d/log.conf
touch var/log/services var/lib/dpkg/status
# The libraries are there, but dpkg's database is empty.
echo force-depends > etc/dpkg/dpkg.cfg
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev/
mkdir dev/pts dev/shm
mount -t devpts -o newinstance devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
pivot_root . old
umount --lazy /old
# systemd passes credentials by a mount that propagates.
mount --make-rshared /
exec env -i container=test /usr/lib/systemd/systemd --unit=multi-user.target --log-target=null
"""

PATH = "/usr/sbin:/usr/bin"


@contextlib.contextmanager
def cgroup() -> Iterator[None]:
    """Provides $CGROUP, a cgroup for the machines below this process's own. Use it around `isolate`."""
    if "CGROUP" in os.environ:
        yield
        return
    mounts = subprocess.check_output(["findmnt", "--noheadings", "--types=cgroup2", "--output=TARGET"], text=True)
    own = Path("/proc/self/cgroup").read_text().split("0::/")[1].strip()
    directory = Path(mounts.split()[0], own, f"electrode-test-{os.getpid()}")
    directory.mkdir()
    os.environ["CGROUP"] = str(directory)
    try:
        yield
    finally:
        wait("the end of all processes", lambda: "populated 0" in (directory / "cgroup.events").read_text())
        for path, _, _ in os.walk(directory, topdown=False):
            os.rmdir(path)


class Machine:
    def __init__(self, directory: Path, number: int) -> None:
        self.host = Host(number)
        self.address = self.host.address
        name = f"machine-{self.host.holder.pid}"
        (directory / name).mkdir()
        group = Path(os.environ["CGROUP"], name)
        group.mkdir()
        namespaces = ["unshare", "--mount", "--pid", "--cgroup", "--ipc", "--uts", "--fork", "--kill-child"]
        boot = shlex.join([*self.host.enter, *namespaces, "sh", "-ec", ROOT])
        script = f"echo $$ > {shlex.quote(str(group))}/cgroup.procs; exec {boot}"
        self.process = subprocess.Popen(["sh", "-ec", script], cwd=directory / name, stdin=subprocess.DEVNULL)
        self.init = 0
        wait("systemd", self.has_booted)

    def has_booted(self) -> bool:
        assert self.process.poll() is None, "the machine has ended"
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        # No command may enter before the machine has its own root.
        if not children or Path(f"/proc/{children[0]}/comm").read_text() != "systemd\n":
            return False
        self.init = int(children[0])
        return self.run("systemctl is-system-running").returncode == 0

    def path(self, path: str) -> Path:
        return Path(f"/proc/{self.init}/root{path}")

    def copy(self, source: Path, path: str) -> None:
        sh(shlex.join(["cp", "-p", str(source), str(self.path(path))]))

    def run(self, script: str) -> subprocess.CompletedProcess:
        """Runs a script as root, in /root."""
        enter = ["nsenter", f"--target={self.init}", "--all", "env", "-i", "--chdir=/root", f"PATH={PATH}"]
        options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.run([*enter, "sh", "-ec", script], **options)

    def succeed(self, script: str) -> str:
        done = self.run(script)
        assert done.returncode == 0, f"{script}: exit code {done.returncode}\n{done.stdout}\n{self.describe()}"
        return done.stdout

    def show(self, unit: str, name: str) -> str:
        return self.succeed(f"systemctl show --value --property={name} {unit}").strip()

    def describe(self) -> str:
        return f"--- {self.address}\n{self.path('/var/log/services').read_text()[-1500:]}"

    def remove(self) -> None:
        self.process.kill()
        self.process.wait()
        self.host.remove()
