"""Runs scenarios in virtual machines by plain QEMU, as a plan from `cargo xtask vm` says. Needs no rights and no network.

The plan is a JSON file:
  kernels      [{name, architecture, image, archive, scenarios: [name], disk: a file system with systemd, or null}]
  scenarios    the table of vm-tests/scenarios.json
  folder       where disks and serial logs are while it runs; logs stay there when something fails
  scripts      where the scenarios are
  slowness     how much slower than real machines the virtual ones are
  accelerator  tcg or kvm
"""

import json
import os
import shutil
import signal
import sys
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from errors import RunnerFailed, ScenarioFailed
from jobs import Job, run_side_by_side
from process import die_with_parent
from progress import Progress
from qemu import available, find
from scenario import Machines, where

# The memory of each machine, unless a scenario on its kernel wants more.
MEMORY_MIB = 768

# The processors that jobs share. At least two single machines are emulated at a time, because each
# of them often waits.
PROCESSORS = max(2, os.cpu_count() or 2)


@dataclass
class Plan:
    """What all machines on one kernel have in common."""

    qemu: str
    architecture: str
    image: Path
    archive: Path
    folder: Path
    slowness: float
    accelerator: str
    progress: Progress
    # The file system that each machine starts with. None: an empty one for its state.
    disk: Path | None = None
    # QEMU's names of further network cards, one name per cable. Each cable joins two cards of that
    # model in the same machine.
    cards: tuple[str, ...] = ()
    memory_mib: int = MEMORY_MIB

    def processors(self, names: list[str]) -> int:
        # A single machine runs several replicas at the same time.
        return 2 if len(names) == 1 else 1


def main() -> int:
    die_with_parent(signal.SIGTERM)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with open(sys.argv[1], encoding="utf-8") as file:
        plan = json.load(file)
    began = time.monotonic()
    jobs = []
    for kernel in plan["kernels"]:
        qemu = find(kernel["architecture"])
        by_machines: dict[tuple[tuple[str, ...], tuple[str, ...]], list[str]] = {}
        for name in kernel["scenarios"]:
            scenario = plan["scenarios"][name]
            wanted = (tuple(scenario["machines"]), tuple(scenario.get("cards", [])))
            by_machines.setdefault(wanted, []).append(name)
        for (names, cards), scenarios in by_machines.items():
            common = Plan(
                qemu=qemu,
                architecture=kernel["architecture"],
                image=Path(kernel["image"]),
                archive=Path(kernel["archive"]),
                folder=Path(plan["folder"]) / kernel["name"] / "-".join(names + cards),
                slowness=plan["slowness"],
                accelerator=plan["accelerator"],
                disk=Path(kernel["disk"]) if kernel.get("disk") else None,
                memory_mib=max(plan["scenarios"][name].get("memory_mib", MEMORY_MIB) for name in kernel["scenarios"]),
                cards=available(qemu, cards),
                progress=Progress("--verbose" in sys.argv[2:], kernel["name"], began),
            )
            run = partial(run_scenarios, common, kernel["name"], list(names), scenarios, plan)
            jobs.append(Job(processors=min(len(names), PROCESSORS), run=run))
    # Jobs with a single machine come first. They can share the processors, and every kernel has to
    # pass them.
    jobs.sort(key=lambda job: job.processors)
    failures = run_side_by_side(jobs, PROCESSORS)
    for failure in failures:
        print(f"FAILED {failure}", flush=True)
    return 1 if failures else 0


def run_scenarios(common: Plan, kernel: str, names: list[str], scenarios: list[str], plan: dict) -> list[str]:
    """Runs scenarios with the same machines one after the other, without a boot in between; those that failed."""
    shutil.rmtree(common.folder, ignore_errors=True)
    try:
        common.folder.mkdir(parents=True)
    except OSError as error:
        raise RunnerFailed(f"{common.folder} can't be made: {error}") from error
    failed = []
    machines = Machines(common, names)
    try:
        for number, name in enumerate(scenarios):
            label = f"{name} on {kernel}"
            started, used = time.monotonic(), machines.cpu_seconds()
            try:
                if number > 0:
                    machines.reset()
                found = machines.names_for_scripts()
                steps = ["manual"] if "manual" in plan["scenarios"][name] else []
                for part in ("prelude", *steps, name):
                    source = (Path(plan["scripts"]) / f"{part}.py").read_text(encoding="utf-8")
                    machines.run(part, source, found)
                seconds, processor = time.monotonic() - started, machines.cpu_seconds() - used
                common.progress.line(f"ok      {label}: {seconds:.0f} s ({processor:.0f} s of processor time)")
            except Exception as error:
                if isinstance(error, RunnerFailed):
                    raise
                failed.append(label)
                kind = "" if isinstance(error, ScenarioFailed) else f"{type(error).__name__}: "
                common.progress.line(
                    f"FAILED  {label}, at {where(error)}: {kind}{error}\nserial logs: {common.folder}"
                )
                # The state of the machines is unknown now, so the next scenario gets fresh ones.
                machines.stop()
                for disk in common.folder.glob("*.disk"):
                    disk.unlink()
                machines = Machines(common, names)
    finally:
        machines.stop()
        for disk in common.folder.glob("*.disk"):
            disk.unlink()
    if not failed:
        shutil.rmtree(common.folder, ignore_errors=True)
    return failed


if __name__ == "__main__":
    try:
        code = main()
    except RunnerFailed as error:
        # A job that failed has already printed its message.
        if str(error):
            print(f"vm: {error}", file=sys.stderr)
        code = 2
    except KeyboardInterrupt:
        print("vm: interrupted; the machines are off", file=sys.stderr)
        code = 130
    sys.stdout.flush()
    # The remaining threads hold nothing that has to be cleaned up.
    os._exit(code) if code else sys.exit(0)
