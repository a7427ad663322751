"""The namespaces of a test: its own, with a bridge, and one for each host. Nothing in them outlives the test."""

import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

# It only ends a test that has already failed.
DEADLINE_S = 120 * int(os.environ.get("ELECTRODE_TEST_SLOWNESS", "1"))


def sh(script: str, **options) -> None:
    subprocess.run(["sh", "-ec", script], check=True, **options)


def isolate() -> Path:
    """Runs this program again in network, PID and mount namespaces. Returns an empty directory there."""
    if os.getpid() != 1:
        if os.geteuid() != 0:
            sys.exit("this test needs root, for its namespaces")
        namespaces = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with tempfile.TemporaryDirectory() as scratch:
            environment = {**os.environ, "SCRATCH": scratch, "KUBECONFIG": "/dev/null"}
            sys.exit(subprocess.run([*namespaces, sys.executable, "-uB", *sys.argv], env=environment).returncode)
    sh("""ip link set lo up
        ip link add bridge0 address 02:00:00:00:00:01 up type bridge
        ip address add 10.99.0.1/24 dev bridge0""")
    return Path(os.environ["SCRATCH"])


def wait(what: str, is_done: Callable[[], object], describe: Callable[[], str] = str) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}\n{describe()}"
        time.sleep(0.2)


class Host:
    """A network namespace on the bridge. The bridge's own number is 1."""

    def __init__(self, number: int, has_ipv6: bool = False) -> None:
        self.number = number
        self.address = f"fd99::{number}" if has_ipv6 else f"10.99.0.{number}"
        network = f"{self.address}/64 nodad" if has_ipv6 else f"{self.address}/24"
        holder = ["unshare", "--net", "sh", "-c", "echo; exec sleep 3600"]
        self.holder = subprocess.Popen(holder, stdout=subprocess.PIPE)
        self.holder.stdout.readline()
        self.enter = ["nsenter", f"--net=/proc/{self.holder.pid}/ns/net"]
        self.link = f"host{self.holder.pid}"
        if has_ipv6:
            sh("ip address replace fd99::1/64 dev bridge0 nodad")
        # The hardware address follows from the number, so no neighbour entry is stale when a number is used again.
        peer = f"name eth0 address 02:00:00:00:00:{number:02x} netns {self.holder.pid}"
        inside = f"ip link set lo up; ip link set eth0 up; ip address add dev eth0 {network}"
        sh(f"""ip link add {self.link} type veth peer {peer}
            ip link set {self.link} master bridge0 up
            {shlex.join(self.enter)} sh -ec '{inside}'""")

    def remove(self) -> None:
        sh(f"ip link delete {self.link}")
        self.holder.kill()
        self.holder.wait()
