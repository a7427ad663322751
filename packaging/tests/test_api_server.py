"""Applies the manifests to a real API server, and runs their pods through operations: `cargo xtask kubernetes`."""

import json
import shutil
import sys
from pathlib import Path

from api_server import ApiServer
from manifests import TREE, check_accelerated, check_safe, check_sentinel, create_secret, writer_of
from network import isolate
from pods import DOMAIN, Node


def apply_all(directory, earlier_tree):
    """The objects of the base, of the base grown to five, of that with each overlay, and of production."""
    server = ApiServer(directory)
    server.kubectl("create", "namespace", "electrode")
    server.kubectl("label", "namespace", "electrode", "pod-security.kubernetes.io/enforce=restricted")
    create_secret(directory, server.command)
    copy = shutil.copytree(TREE / "packaging/kubernetes", directory / "manifests")

    def apply_earlier(variant):
        server.kubectl("apply", "--kustomize", str(earlier_tree / "packaging/kubernetes" / variant))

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
    apply_earlier("production")
    production = apply("production", True)
    server.kubectl("delete", "statefulset", "electrode")
    server.kubectl("delete", "service", "electrode-redis")
    apply_earlier("base")
    base = apply("base", True)
    with (copy / "base/config.txt").open("a") as config:
        config.writelines(f"replica electrode-{index}.{DOMAIN}:51510\n" for index in (3, 4))
    stateful_set = copy / "base/statefulset.yaml"
    stateful_set.write_text(stateful_set.read_text().replace("replicas: 3", "replicas: 5"))
    variants = base, apply("base", True), apply("sentinel", True), apply("accelerated", False)
    print(f"ok  Kubernetes {json.loads(server.kubectl('get', '--raw=/version'))['gitVersion']} accepts the manifests")
    server.stop()
    return *variants, production


def test(directory, binary, earlier_tree):
    base, grown, sentinel, accelerated, production = apply_all(directory, earlier_tree)
    node = Node(directory, binary, base)
    node.start()
    load = writer_of(node)
    load.check("the first start", node.wait)

    node.roll()
    load.check("a rolling restart", node.wait)

    for index in range(3):
        node.delete(index, force=True)
    node.wait_ready()
    load.check("all pods back at new addresses", node.wait)

    node.delete(1, force=True, with_claim=True)
    node.wait_ready()
    load.check("a lost volume", node.wait)

    node.objects = grown
    node.wait("the new pods' names", lambda: all(pod.passes("startupProbe") for pod in node.pods.values()))
    for index in (3, 4):
        node.pods[0].execute("member", "add", f"electrode-{index}.{DOMAIN}:51510")
        node.pods[0].execute("member", "--timeout", "60", "promote", str(index))
    node.wait_ready()
    assert node.pods[0].execute("member", "list").count("voter") == 5
    load.check("growth from 3 to 5", node.wait)

    node.objects = sentinel
    node.roll()
    check_sentinel(node)
    load.check("the Sentinel overlay", node.wait)

    node.objects = accelerated
    node.roll()
    check_accelerated(node)
    load.check("the accelerated overlay", node.wait)

    load.stop()
    node.delete_all()
    test_production(directory, binary, production)


def test_production(directory, binary, objects):
    node = Node(directory, binary, objects, has_ipv6=True)
    node.start()
    load = writer_of(node, directory / "certificate.pem")
    node.roll()
    load.check("production: a rolling restart", node.wait)
    check_safe(node)
    pod = node.pods[0]
    pod.execute("export", "--output", "/tmp/dump.rdb")
    pod.execute("import", "--check", "/tmp/dump.rdb")


if __name__ == "__main__":
    missing = [tool for tool in ("kube-apiserver", "kubectl", "etcd", "openssl", "ip") if not shutil.which(tool)]
    if missing:
        sys.exit(f"missing: {', '.join(missing)}. conda-forge has kubernetes-server, kubernetes-client and etcd")
    test(isolate(), *(Path(word).resolve() for word in sys.argv[1:]))
