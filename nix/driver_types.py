"""As much of the NixOS test driver's types as the scenarios use. `cargo xtask nix` puts this before each of them."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol


class BaseMachine(Protocol):
    name: str

    def start(self) -> None: ...
    def log(self, msg: str) -> None: ...
    def execute(self, command: str, *, timeout: int | None = 900) -> tuple[int, str]: ...
    def succeed(self, *commands: str, timeout: int | None = None) -> str: ...
    def fail(self, *commands: str, timeout: int | None = None) -> str: ...
    def wait_until_succeeds(self, command: str, timeout: int = 900) -> str: ...
    def wait_for_unit(self, unit: str, *, timeout: int = 900) -> None: ...


class QemuMachine(BaseMachine, Protocol):
    def crash(self) -> None: ...
    def shutdown(self) -> None: ...
    def block(self) -> None: ...
    def unblock(self) -> None: ...


machines: list[BaseMachine] = []


def create_fake_qemu_machine() -> QemuMachine:
    raise NotImplementedError


def start_all() -> None:
    raise NotImplementedError


def subtest(name: str) -> AbstractContextManager[None]:
    raise NotImplementedError


def retry(fn: Callable[[bool], bool], timeout_seconds: int = 900, /) -> None:
    raise NotImplementedError
