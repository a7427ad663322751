"""A stand-in for Docker Compose and its engine.

As there, a service has a name and an address only while its container runs, and gets the lowest free address at each
start. A key that this file doesn't implement is an error.
"""

import shlex
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import network
import yaml
from container import Container
from network import Host

KEYS = {"image", "command", "restart", "stop_grace_period", "configs", "healthcheck", "ports", "volumes"}
KEYS |= {"depends_on", "environment", "working_dir", "mem_limit"}


class Service:
    def __init__(self, name: str, file: dict, directory: Path, binary: Path) -> None:
        self.name = name
        self.spec = file["services"][name]
        assert set(self.spec) <= KEYS, set(self.spec) - KEYS
        assert "$" not in str(self.spec), "variables aren't implemented"
        self.host: Host | None = None
        self.exits: list[int] = []
        shutil.rmtree(directory / name, ignore_errors=True)
        self.container = Container(directory / name, binary, directory / f"{name}.log")
        self.container.environment = self.spec.get("environment", {})
        self.container.working_directory = self.spec.get("working_dir", self.container.working_directory)
        if "mem_limit" in self.spec:
            self.container.limit_memory(self.spec["mem_limit"])
        for volume in self.spec["volumes"]:
            source, path, *mode = volume.split(":")
            assert source in file["volumes"], source
            (directory / "volumes" / source).mkdir(parents=True, exist_ok=True)
            self.container.mount(directory / "volumes" / source, path, is_writable=mode != ["ro"])
        for config in self.spec.get("configs", []):
            source = directory / f"config-{config['source']}"
            source.write_text(file["configs"][config["source"]]["content"])
            self.container.mount(source, config["target"])

    def execute(self, *words: str) -> str:
        """As `docker compose exec`."""
        done = self.container.execute(self.host, list(words))
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def read(self, path: str) -> str:
        """As `docker compose cp`."""
        directory, _ = self.container.mounts[str(Path(path).parent)]
        return (directory / Path(path).name).read_text()

    def is_healthy(self) -> bool:
        form, *words = self.spec["healthcheck"]["test"]
        assert form == "CMD", "the image has no shell"
        if not self.host:
            return False
        done = self.container.execute(self.host, words)
        assert done.returncode in (0, 3), f"the health check of {self.name} can never pass: {done.stderr}"
        return done.returncode == 0


class Project:
    """The containers of a Compose file. Projects in one directory have the same volumes."""

    def __init__(self, path: Path, directory: Path, binary: Path) -> None:
        file = yaml.safe_load(path.read_text())
        self.services = {name: Service(name, file, directory, binary) for name in file["services"]}
        self.replicas = [service for service in self.services.values() if "restart" in service.spec]

    def running(self) -> list[Service]:
        return [service for service in self.services.values() if service.host]

    def publish(self) -> None:
        for service in self.services.values():
            service.container.publish({other.name: other.host.address for other in self.running()})

    def start(self, service: Service) -> None:
        taken = {other.host.number for other in self.running()}
        service.host = Host(min(set(range(2, 20)) - taken))
        self.publish()
        service.container.start(service.host, shlex.split(service.spec["command"]))

    def release(self, service: Service) -> None:
        host = service.host
        service.host = None
        self.publish()
        host.remove()

    def stop(self, service: Service) -> None:
        service.container.stop(int(service.spec["stop_grace_period"].removesuffix("s")))
        self.release(service)

    def reconcile(self) -> None:
        """Removes the containers that have ended, and restarts them, the last one first."""
        ended = [service for service in self.running() if not service.container.is_running()]
        for service in ended:
            service.exits.append(service.container.process.returncode)
            self.release(service)
        for service in reversed(ended):
            if service.spec.get("restart") == "unless-stopped":
                self.start(service)

    def describe(self) -> str:
        return "".join(service.container.describe() for service in self.services.values())

    def wait(self, what: str, is_done: Callable[[], object]) -> None:
        network.wait(what, lambda: self.reconcile() or is_done(), self.describe)

    def wait_healthy(self) -> None:
        for service in filter(lambda service: service.host, self.replicas):
            self.wait(f"{service.name} to be healthy", service.is_healthy)

    def up(self) -> None:
        """As `docker compose up --wait`, which fails if a container is being restarted."""
        for service in self.services.values():
            service.exits.clear()
        for service in self.replicas:
            for name, dependency in service.spec.get("depends_on", {}).items():
                assert dependency == {"condition": "service_completed_successfully"}
                self.complete(self.services[name])
        for service in filter(lambda service: not service.host, self.replicas):
            self.start(service)
            # The engine starts the containers at different times.
            time.sleep(0.4)
            self.reconcile()
        self.wait_healthy()
        assert not any(service.exits for service in self.replicas), f"a replica has exited\n{self.describe()}"

    def complete(self, service: Service) -> None:
        if not service.exits:
            self.start(service)
            self.wait(f"the end of {service.name}", lambda: service.exits)
        assert service.exits == [0], service.container.describe()

    def down(self) -> None:
        for service in self.running():
            self.stop(service)
