# Three machines run three shards each from one description, as one service ("All cores" in docs/cluster.md).
import json

# Emulated machines are too slow for more.
SHARDS = 3
KEYS = 24

start_all()
replicas = [replica0, replica1, replica2]
for index, replica in enumerate(replicas):
    replica.wait_for_unit("multi-user.target")
    replica.succeed(
        "dpkg --install /run/packages/electrode.deb 2>&1",
        "printf 'replica 192.168.1.%s:51510\\n' 1 2 3 > /etc/electrode/config.txt",
        f"printf 'cluster shop\\nshards {SHARDS}\\n' >> /etc/electrode/config.txt",
        f"printf 'ELECTRODE_INDEX={index}\\nELECTRODE_OPTIONS=--resp 0.0.0.0:6379 --timeout-factor 40"
        " --durability memory --insecure\\n' > /etc/default/electrode",
        timeout=60,
    )
for replica in replicas:
    replica.succeed("systemctl enable --now --no-block electrode 2>&1", timeout=60)


def shard_reports() -> list[list[dict]]:
    """The reports of each shard's replicas that reply."""
    status = "for shard in /tmp/shard-*; do electrode status --config $shard --json --timeout 10; done"
    lines = replica0.execute(status)[1].splitlines()
    return [[it for it in json.loads(line)["replicas"] if it["reachable"]] for line in lines]


def wait_spread() -> list[list[dict]]:
    """Waits until shard K is led by machine K modulo 3, and every replica has the fast path."""
    latest: list[list[dict]] = []

    def holds(_last: bool) -> bool:
        latest[:] = shard_reports()
        primaries = [[it["index"] for it in group if it["role"] == "primary"] for group in latest]
        is_armed = all(len(group) == 3 and all(armed(it) for it in group) for group in latest)
        return is_armed and primaries == [[shard % 3] for shard in range(SHARDS)]

    try:
        retry(holds, 600)
    except Exception as error:
        said = [[(it["role"], it["status"], it["accelerated"]) for it in group] for group in latest]
        raise Exception(f"not spread and accelerated: {said}") from error
    return latest


def count(expected: int) -> None:
    commands = f"seq -f 'incr key:%g' {KEYS} | redis-cli -c -h 192.168.1.1 | grep -v Redirected"
    said = replica0.succeed(commands, timeout=120)
    assert said.split() == [str(expected)] * KEYS, said


def led_without(host: int) -> str:
    return f"test $(redis-cli cluster nodes | grep master | grep -vc 192.168.1.{host}) = {SHARDS}"


def stored_by_kernels(groups: list[list[dict]]) -> list[int]:
    return [sum(it["counters"].get("prepare", {}).get("stored", 0) for it in group) for group in groups]


with subtest("the shards start, and their primaries spread"):
    for replica in replicas:
        loaded = f"test $(journalctl -u electrode | grep -c 'fast path on') = {SHARDS}"
        replica.succeed(f"until {loaded}; do sleep 10; done", timeout=600)
    replica0.wait_until_succeeds(f"electrode cluster check {CONFIG} --timeout 20", timeout=300)
    for shard in range(SHARDS):
        replica0.succeed(f"electrode cluster config {shard} {CONFIG} > /tmp/shard-{shard}", timeout=60)
    before = stored_by_kernels(wait_spread())
    count(1)
    after = stored_by_kernels(shard_reports())
    assert all(one < other for one, other in zip(before, after, strict=True)), (before, after)

with subtest("all shards serve without a machine"):
    replica1.crash()
    replica0.wait_until_succeeds(led_without(2), timeout=120)
    count(2)
    assert all(len(group) == 2 and all(armed(it) for it in group) for group in shard_reports())

with subtest("a stop ends all shards in order"):
    assert f"{SHARDS} of {SHARDS} shards are ready" in replica2.succeed("systemctl status electrode --no-pager")
    replica2.succeed("systemctl stop electrode", timeout=120)
    assert replica2.get_unit_property("electrode.service", "Result") == "success"
