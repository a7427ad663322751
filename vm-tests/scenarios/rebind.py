# A backup's network card loses its driver and gets it back, as after `modprobe -r`. The interface is
# a new one then. The replica says so, and attaches its programs again.
replicas = start_group()
index = (primary_of(reports()) + 1) % 3
backup = replicas[index]
first = reports()[index]["pid"]
backup.succeed("electrode-options --http 127.0.0.1:9100", timeout=60)
back = wait_for("it is back", lambda all_reports: armed(all_reports[index]) and all_reports[index]["pid"] != first, LOADING)
pid = back[index]["pid"]
device = backup.succeed("basename $(readlink /sys/class/net/eth1/device)").strip()
address = backup.succeed("ip -4 -brief addr show dev eth1").split()[2]
DRIVER = "/sys/bus/virtio/drivers/virtio_net"


def wait_for_metric(pattern):
    page = r"exec 3<>/dev/tcp/127.0.0.1/9100; printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3; cat <&3"
    backup.wait_until_succeeds(f"{page} | grep '^electrode_accelerated.*{pattern}$'", timeout=10)


with subtest("without the card, metrics and log say that nothing is accelerated"):
    wait_for_metric('tc="[tc].* 1')
    backup.succeed(f"echo {device} > {DRIVER}/unbind")
    wait_for_metric('xdp="off",tc="off". 0')
    backup.wait_until_succeeds("journalctl -u electrode | grep 'interface eth1 is gone'", timeout=10)
    put("meanwhile", "2")

with subtest("with the card back, the same process has its kernel store again"):
    backup.succeed(f"echo {device} > {DRIVER}/bind")
    name = backup.succeed(f"ls {DRIVER}/{device}/net").strip()
    backup.succeed(f"ip addr replace {address} dev {name} && ip link set {name} up")
    wait_for_metric('tc="[tc].* 1')
    before = wait_for("all agree", agree)[index]
    for number in range(5):
        put("again", number)
    after = wait_for("it stores", lambda all_reports: agree(all_reports) and stored(all_reports[index]) > stored(before))
    assert (after[index]["pid"], after[index]["accelerated"]["interface"]) == (pid, name), after[index]

with subtest("it follows the interface to its old name"):
    backup.succeed(f"ip link set {name} down && ip link set {name} name eth1 && ip link set eth1 up")
    wait_for("eth1", lambda all_reports: agree(all_reports) and all_reports[index]["accelerated"]["interface"] == "eth1")
