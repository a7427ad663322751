"""Applies the manifests to a real API server, and runs their pods under load: `cargo xtask kubernetes`.

It runs in network and PID namespaces of its own, so nothing outlives it.
"""

import json
import os
import random
import secrets
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from api_server import ApiServer
from pods import DOMAIN, Node

MANIFESTS = Path(__file__).parent.parent
PASSWORD = secrets.token_hex()


class Load(threading.Thread):
    """Writes new keys through any ready pod, as the Service for Redis clients would have it."""

    def __init__(self, node, tls=None):
        super().__init__(daemon=True)
        self.node, self.acknowledged, self.tls = node, [], tls
        ports = node.objects["Service", "electrode-redis"]["spec"]["ports"]
        [self.port] = [port["targetPort"] for port in ports if port["name"] == "redis"]

    def connect(self):
        pod = random.choice(self.node.ready)
        connection = socket.create_connection((pod.address, self.port), 10)
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_hostname=pod.dns_name)
        stream = connection.makefile("rwb")
        assert call(stream, f"AUTH {PASSWORD}") in (b"+OK\r\n", b"")
        return stream

    def run(self):
        for batch in range(5000):
            try:
                with self.connect() as stream:
                    for key in (f"{batch}:{number}" for number in range(20)):
                        if call(stream, f"SET {key} 1") == b"+OK\r\n":
                            self.acknowledged.append(key)
            except (OSError, IndexError):
                pass
            time.sleep(0.1)

    def check(self, step):
        count = len(self.acknowledged)
        self.node.wait("more writes", lambda: len(self.acknowledged) >= count + 40)
        keys = list(self.acknowledged)
        with self.connect() as stream:
            for at in range(0, len(keys), 200):
                some = keys[at : at + 200]
                assert call(stream, "EXISTS " + " ".join(some)) == b":%d\r\n" % len(some), f"{step} lost writes"
        print(f"ok  {step}: all {len(keys)} acknowledged writes are there", flush=True)


def call(stream, line):
    stream.write(line.encode() + b"\r\n")
    stream.flush()
    return stream.readline()


def apply_all(directory):
    """The objects of the base, of the base grown to five, of that with each overlay, of the cluster and production."""
    server = ApiServer(directory)
    server.kubectl("create", "namespace", "electrode")
    server.kubectl("label", "namespace", "electrode", "pod-security.kubernetes.io/enforce=restricted")
    page = (MANIFESTS / "../../docs/operating/kubernetes.md").read_text()
    [block] = [block for block in page.split("```") if "create secret" in block]
    script = f'kubectl() {{ command {shlex.join(server.command)} "$@"; }}' + block.removeprefix("sh")
    subprocess.run(["sh", "-ec", script], cwd=directory, env={**os.environ, "PASSWORD": PASSWORD}, check=True)
    copy = shutil.copytree(MANIFESTS, directory / "manifests")

    def apply(variant, restricted):
        server.kubectl("apply", "--validate=strict", "--kustomize", str(copy / variant))
        objects = server.objects()
        template = objects["StatefulSet", "electrode"]["spec"]["template"]
        assert server.admits(template) == restricted
        selectors = [objects["Service", name]["spec"]["selector"] for name in ("electrode", "electrode-redis")]
        selectors.append(objects["PodDisruptionBudget", "electrode"]["spec"]["selector"]["matchLabels"])
        assert all(selector == template["metadata"]["labels"] for selector in selectors)
        return objects

    server.kubectl("apply", "--validate=strict", "--kustomize", str(copy / "cluster"))
    cluster = server.objects()
    assert server.admits(cluster["StatefulSet", "electrode-shard0"]["spec"]["template"])
    production = apply("production", True)
    server.kubectl("delete", "statefulset", "electrode")
    server.kubectl("delete", "service", "electrode-redis")
    base = apply("base", True)
    with (copy / "base/config.txt").open("a") as config:
        config.writelines(f"replica electrode-{index}.{DOMAIN}:51510\n" for index in (3, 4))
    stateful_set = copy / "base/statefulset.yaml"
    stateful_set.write_text(stateful_set.read_text().replace("replicas: 3", "replicas: 5"))
    variants = base, apply("base", True), apply("sentinel", True), apply("accelerated", False)
    print(f"ok  Kubernetes {json.loads(server.kubectl('get', '--raw=/version'))['gitVersion']} accepts the manifests")
    server.stop()
    return *variants, cluster, production


def test(directory, binary):
    node = Node(directory, binary)
    node.objects, grown, sentinel, accelerated, cluster, production = apply_all(directory)
    load = Load(node)
    load.start()
    node.wait_ready()
    load.check("the first start")

    node.roll()
    load.check("a rolling restart")

    for index in range(3):
        node.delete(index, force=True)
    node.wait_ready()
    load.check("all pods back at new addresses")

    node.delete(1, force=True, with_claim=True)
    node.wait_ready()
    load.check("a lost volume")

    node.objects = grown
    node.wait("the new pods' names", lambda: all(pod.passes("startupProbe") for pod in node.pods.values()))
    for index in (3, 4):
        node.pods[0].execute("member", "add", f"electrode-{index}.{DOMAIN}:51510")
        node.pods[0].execute("member", "--timeout", "60", "promote", str(index))
    node.wait_ready()
    assert node.pods[0].execute("member", "list").count("voter") == 5
    load.check("growth from 3 to 5")

    node.objects = sentinel
    node.roll()

    def role(host):
        with socket.create_connection((host, 6379), 5) as connection, connection.makefile("rwb") as stream:
            call(stream, f"AUTH {PASSWORD}")
            call(stream, "ROLE")
            return [stream.readline() for _ in range(2)][1].strip()

    def master_named_by(pod):
        with socket.create_connection((pod.address, 26379), 5) as connection, connection.makefile("rwb") as stream:
            if call(stream, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster") == b"*2\r\n":
                return [stream.readline() for _ in range(2)][1].strip().decode()

    def name_one_master():
        masters = [pod for pod in node.pods.values() if role(pod.address) == b"master"]
        names = [[pod.address, f"electrode-{pod.index}.{DOMAIN}"] for pod in masters]
        return len(masters) == 1 and all(master_named_by(pod) in names[0] for pod in node.pods.values())

    node.wait("one master", name_one_master)
    load.check("the Sentinel overlay")

    node.objects = accelerated
    node.roll()

    def are_accelerated():
        replicas = json.loads(node.pods[0].execute("status", "--json"))["replicas"]
        return all(each.get("accelerated", {}).get("ingress") in ("tcx", "clsact") for each in replicas)

    node.wait("the fast path", are_accelerated)
    load.check("the accelerated overlay")

    for index in list(node.pods):
        node.delete(index, with_claim=True)
    node.ready = []
    test_production(directory, binary, production)
    test_cluster(directory, binary, cluster)


def test_production(directory, binary, objects):
    node = Node(directory, binary)
    node.objects, node.has_ipv6 = objects, True
    load = Load(node, ssl.create_default_context(cafile=directory / "certificate.pem"))
    load.start()
    node.wait_ready()
    load.check("production, on IPv6")
    node.roll()
    load.check("production: a rolling restart")
    for pod in node.pods.values():
        pod.process.kill()
        pod.process.wait()
    node.wait_ready()
    load.check("production: all containers killed at once")

    pod = node.pods[0]
    for replica in json.loads(pod.execute("status", "--json"))["replicas"]:
        assert (replica["durability"], replica["encryption"], replica["read_leases"]) == ("adaptive", "required", True)
    assert pod.execute("config", "get", "memory-limit").split() == ["memory-limit", str(1536 << 20)]
    pod.execute("export", "--output", "/tmp/dump.rdb")
    pod.execute("import", "--check", "/tmp/dump.rdb")
    assert "WARN /run/electrode" not in pod.log.read_text()
    for index in list(node.pods):
        node.delete(index)
    node.ready = []


def test_cluster(directory, binary, objects):
    shards = [Node(directory, binary, f"electrode-shard{number}") for number in range(3)]
    for shard in shards:
        shard.objects, name = objects, shard.name
        template = objects["StatefulSet", name]["spec"]["template"]
        [apart] = template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        selectors = [objects["Service", name]["spec"]["selector"], apart["labelSelector"]["matchLabels"]]
        selectors.append(objects["PodDisruptionBudget", name]["spec"]["selector"]["matchLabels"])
        assert all(selector == template["metadata"]["labels"] for selector in selectors)

    def ask(line):
        """The first line of the reply, after following MOVED."""
        host = shards[0].pods[0].address
        try:
            for _ in range(3):
                with socket.create_connection((host, 6379), 5) as connection, connection.makefile("rwb") as stream:
                    call(stream, f"AUTH {PASSWORD}")
                    reply = call(stream, line).decode()
                if not reply.startswith("-MOVED"):
                    return reply
                host = reply.split()[2].removesuffix(":6379")
                host = {pod.dns_name: pod.address for each in shards for pod in each.pods.values()}.get(host, host)
        except OSError:
            return None

    def wait_for_all(command, reply):
        def done():
            for shard in shards:
                shard.reconcile()
            return all(ask(command % key) == reply for key in "abc")

        shards[0].wait(command, done)

    # Each shard has one of the keys.
    wait_for_all("SET %s 1", "+OK\r\n")
    for shard in shards:
        shard.wait_ready()
    for shard in shards:
        for index in range(3):
            shard.delete(index, force=True)
    wait_for_all("EXISTS %s", ":1\r\n")
    print("ok  the cluster overlay: all three shards serve, and come back at new addresses", flush=True)


if __name__ == "__main__":
    missing = [tool for tool in ("kube-apiserver", "kubectl", "etcd", "openssl", "ip") if not shutil.which(tool)]
    if missing:
        sys.exit(f"missing: {', '.join(missing)}. conda-forge has kubernetes-server, kubernetes-client and etcd")
    if os.geteuid() != 0:
        sys.exit("this test needs root, for its namespaces")
    if os.getpid() != 1:
        isolated = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with tempfile.TemporaryDirectory() as scratch:
            sys.exit(os.spawnvp(os.P_WAIT, "unshare", [*isolated, sys.executable, "-B", *sys.argv[:2], scratch]))
    test(Path(sys.argv[2]), Path(sys.argv[1]).resolve())
