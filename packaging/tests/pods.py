"""A stand-in for kubelet, DNS and the CNI: a StatefulSet's pods in namespaces.

A pod has the manifest's arguments, environment, user, capabilities, mounts and probes. It gets a new
address at each start, which the others can resolve only when its replica has logged a line, and a second has passed.
"""

import base64
import http.client
import itertools
import re
import shutil
import time

import network
from container import Container
from network import Host, sh

DOMAIN = "electrode.electrode.svc.cluster.local"
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")


class Pod:
    def __init__(self, node, index, number):
        self.node, self.index = node, index
        self.host = Host(number, node.has_ipv6)
        self.address = self.host.address
        service = node.objects["StatefulSet", node.name]["spec"]["serviceName"]
        self.dns_name = f"{node.name}-{index}.{service}.electrode.svc.cluster.local"
        self.published = time.monotonic() + 1
        self.spec = node.objects["StatefulSet", node.name]["spec"]["template"]["spec"]
        [self.manifest] = self.spec["containers"]
        self.exits = 0
        log = node.directory / f"{node.name}-{index}.log"
        log.touch()
        self.earlier_log_bytes = log.stat().st_size
        self.container = Container(node.directory / f"root-{number}", node.binary, log)
        for mount in self.manifest["volumeMounts"]:
            self.container.mount(self.volume(mount["name"]), mount["mountPath"], not mount.get("readOnly"))
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(index)}
        fields["metadata.name"] = f"{node.name}-{index}"
        self.container.environment = {
            each["name"]: each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in self.manifest["env"]
        }
        user = self.spec["securityContext"]
        added = self.manifest["securityContext"]["capabilities"].get("add", [])
        capabilities = ",".join(["-all", *(f"+{name.lower()}" for name in added)])
        self.container.privileges = [f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"]
        self.container.privileges += [f"--groups={user['fsGroup']}", f"--bounding-set={capabilities}"]
        if "limits" in self.manifest["resources"]:
            self.container.limit_memory(self.manifest["resources"]["limits"]["memory"])

    def volume(self, name):
        """Fills the volume's directory, and gives it to the pod's group."""
        volume = next((volume for volume in self.spec["volumes"] if volume["name"] == name), None)
        directory = self.container.root.with_suffix(f".{name}") if volume else self.node.claim(self.index)
        directory.mkdir(exist_ok=True)
        rights = "g+rX"
        if volume and "configMap" in volume:
            for key, text in self.node.objects["ConfigMap", volume["configMap"]["name"]]["data"].items():
                (directory / key).write_text(text)
        elif volume and "secret" in volume:
            data = self.node.objects["Secret", volume["secret"]["secretName"]]["data"]
            for item in volume["secret"]["items"]:
                (directory / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
                (directory / item["path"]).chmod(volume["secret"]["defaultMode"])
        else:
            rights = "g+rwX"
            if volume and volume["emptyDir"].get("medium") == "Memory":
                sh(f"mount -t tmpfs tmpfs {directory}")
        sh(f"chgrp -R {self.spec['securityContext']['fsGroup']} {directory}; chmod -R {rights} {directory}")
        return directory

    def is_published(self):
        return self.published < time.monotonic() and self.container.log.stat().st_size > self.earlier_log_bytes

    def keep_running(self):
        if not self.container.is_running():
            self.exits += self.container.process is not None
            variables = self.container.environment
            words = [re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], word) for word in self.manifest["args"]]
            self.container.start(self.host, words)

    def execute(self, *words):
        """As `kubectl exec POD -- electrode WORDS`."""
        done = self.container.execute(self.host, ["electrode", *words])
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def passes(self, probe):
        request = self.manifest[probe]["httpGet"]
        [port] = [port["containerPort"] for port in self.manifest["ports"] if port["name"] == request["port"]]
        timeout = self.manifest[probe].get("timeoutSeconds", 1)
        connection = http.client.HTTPConnection(self.address, port, timeout=timeout)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def delete(self, force):
        if force:
            self.container.kill()
        else:
            self.container.stop(self.spec.get("terminationGracePeriodSeconds", 30))
        self.host.remove()


class Node:
    """The pods of the StatefulSet `name`. Those of all instances resolve each other's names."""

    all = []
    numbers = itertools.count(2)

    def __init__(self, directory, binary, objects, name="electrode", has_ipv6=False):
        self.directory, self.binary, self.objects, self.name = directory, binary, objects, name
        self.has_ipv6 = has_ipv6
        self.pods = {}
        self.ready = []
        self.all.append(self)

    def claim(self, index):
        return self.directory / f"data-{self.name}-{index}"

    def delete(self, index, force=False, with_claim=False):
        self.pods.pop(index).delete(force)
        if with_claim:
            shutil.rmtree(self.claim(index))

    def delete_all(self):
        """Deletes the StatefulSet and its claims."""
        self.ready = []
        for index in list(self.pods):
            self.delete(index, force=True, with_claim=True)

    def servers(self):
        """The endpoints of the Service for Redis clients."""
        return [(pod.address, pod.dns_name) for pod in self.ready]

    def reconcile(self):
        """Creates missing pods, publishes names, restarts containers, and probes."""
        for index in range(self.objects["StatefulSet", self.name]["spec"]["replicas"]):
            if index not in self.pods:
                self.pods[index] = Pod(self, index, next(self.numbers))
        pods = [pod for node in self.all for pod in node.pods.values()]
        published = [pod for pod in pods if pod.is_published()]
        for pod in pods:
            pod.container.publish({other.dns_name: other.address for other in [pod, *published]})
        for pod in self.pods.values():
            pod.keep_running()
        self.ready = [pod for pod in self.pods.values() if pod.passes("readinessProbe")]

    def describe(self):
        return "".join(pod.container.describe() for pod in self.pods.values())

    def wait(self, what, done):
        network.wait(what, lambda: self.reconcile() or done(), self.describe)

    def wait_ready(self):
        self.wait(
            "all pods to pass all probes",
            lambda: len(self.ready) == len(self.pods) and all(pod.passes(one) for pod in self.ready for one in PROBES),
        )

    def start(self):
        """The first start. A container that exits would wait for kubelet's back-off."""
        self.wait_ready()
        assert not any(pod.exits for pod in self.pods.values()), f"a container has exited\n{self.describe()}"

    def roll(self):
        for index in sorted(self.pods, reverse=True):
            self.delete(index)
            self.wait_ready()
