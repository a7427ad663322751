"""Runs the pods of every overlay: test_kubernetes.py BINARY [EARLIER_TREE EARLIER_BINARY].

With an earlier release it tests the upgrade from that release's manifests instead.
"""

import sys
from pathlib import Path

from clients import check_closed
from manifests import TREE, check_accelerated, check_cluster, check_safe, check_sentinel, render, writer_of
from network import isolate
from pods import Node

# An API server refuses to change any other field of a StatefulSet.
MUTABLE = {"replicas", "ordinals", "template", "updateStrategy", "revisionHistoryLimit", "minReadySeconds"}


def certificate_of(directory: Path, overlay: str) -> Path | None:
    return directory / "certificate.pem" if overlay == "production" else None


def test_defaults(directory: Path, binary: Path) -> None:
    overlays = {path.parent.name for path in TREE.glob("packaging/kubernetes/*/kustomization.yaml")}
    for overlay in sorted(overlays - {"cluster"}):
        node = Node(directory, binary, render(directory, overlay), has_ipv6=overlay == "production")
        node.start()
        check_safe(node)
        writer = writer_of(node, certificate_of(directory, overlay))
        writer.check(f"{overlay}: the first start", node.wait)
        if overlay in ("base", "production"):
            check_closed(binary, [pod.address for pod in node.pods.values()], writer)
            for index in range(3):
                node.delete(index, force=True)
            node.wait_ready()
            writer.check(f"{overlay}: SIGKILL of all pods, and new addresses", node.wait)
        if overlay in ("sentinel", "production"):
            check_sentinel(node, certificate_of(directory, overlay))
        if overlay == "accelerated":
            check_accelerated(node)
        writer.stop()
        node.delete_all()
    check_cluster(directory, binary, render(directory, "cluster"))


def test_upgrade(directory: Path, binary: Path, earlier_tree: Path, earlier_binary: Path) -> None:
    for overlay in ("base", "production"):
        before = render(directory, overlay, earlier_tree)
        after = render(directory, overlay)
        old, new = (objects["StatefulSet", "electrode"]["spec"] for objects in (before, after))
        for field in (old.keys() | new.keys()) - MUTABLE:
            assert old.get(field) == new.get(field), f"{overlay}: {field} can't be changed"
        node = Node(directory, earlier_binary, before)
        node.wait_ready()
        writer = writer_of(node, certificate_of(directory, overlay))
        writer.check(f"{overlay}: the earlier release's start", node.wait)
        node.objects = after
        node.binary = binary
        for index in (2, 1, 0):
            node.delete(index)
            node.wait_ready()
            writer.check(f"{overlay}: the upgrade of pod {index}", node.wait)
        check_safe(node)
        for pod in node.pods.values():
            pod.container.kill()
        node.wait_ready()
        writer.check(f"{overlay}: SIGKILL of all containers", node.wait)
        writer.stop()
        node.delete_all()
    earlier = (earlier_binary, render(directory, "cluster", earlier_tree))
    check_cluster(directory, binary, render(directory, "cluster"), earlier)


if __name__ == "__main__":
    paths = [Path(word).resolve() for word in sys.argv[1:]]
    (test_defaults if len(paths) == 1 else test_upgrade)(isolate(), *paths)
