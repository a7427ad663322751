"""A stand-in for kubelet, DNS and the CNI: a StatefulSet's pods in namespaces.

A pod has the manifest's arguments, environment, user, capabilities, mounts and probes. It gets a new
address at each start, which the others can resolve only a second later. There is no seccomp profile.
"""

import base64
import http.client
import itertools
import os
import re
import shlex
import shutil
import subprocess
import time

DOMAIN = "electrode.electrode.svc.cluster.local"


def sh(line):
    subprocess.run(["sh", "-ec", line], check=True)


class Pod:
    def __init__(self, node, index, number):
        self.node, self.index, self.address = node, index, f"fd99::{number}" if node.has_ipv6 else f"10.99.0.{number}"
        network = f"{self.address}/64 nodad" if node.has_ipv6 else f"{self.address}/24"
        service = node.objects["StatefulSet", node.name]["spec"]["serviceName"]
        self.dns_name = f"{node.name}-{index}.{service}.electrode.svc.cluster.local"
        self.published = time.monotonic() + 1
        self.spec = node.objects["StatefulSet", node.name]["spec"]["template"]["spec"]
        [self.container] = self.spec["containers"]
        self.root, self.log = node.directory / f"root-{number}", node.directory / f"{node.name}-{index}.log"
        self.process, self.writable = None, []
        self.sandbox = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep 3600"], stdout=-1)
        self.sandbox.stdout.readline()
        self.enter = ["nsenter", f"--net=/proc/{self.sandbox.pid}/ns/net"]
        inside = shlex.join(self.enter)
        sh(f"""ip link add pod{number} type veth peer name eth0 netns {self.sandbox.pid}
            ip link set pod{number} master node up
            {inside} sh -ec 'ip link set lo up; ip link set eth0 up; ip address add dev eth0 {network}'""")
        (self.root / "etc").mkdir(parents=True)
        self.mounts = {path: path for path in ("/usr", "/lib", "/lib64", "/proc", "/dev") if os.path.exists(path)}
        self.mounts.update({mount["mountPath"]: self.volume(mount["name"]) for mount in self.container["volumeMounts"]})
        for path in [*self.mounts, "/sys", "/bin"]:
            (self.root / path[1:]).mkdir(parents=True)
        (self.root / "bin/electrode").touch()
        self.mounts["/bin/electrode"] = node.binary

    def volume(self, name):
        """Fills the volume's directory, and gives it to the pod's group."""
        volume = next((volume for volume in self.spec["volumes"] if volume["name"] == name), None)
        directory = self.root.with_suffix(f".{name}") if volume else self.node.claim(self.index)
        directory.mkdir(exist_ok=True)
        if volume and "configMap" in volume:
            for key, text in self.node.objects["ConfigMap", volume["configMap"]["name"]]["data"].items():
                (directory / key).write_text(text)
        elif volume and "secret" in volume:
            data = self.node.objects["Secret", volume["secret"]["secretName"]]["data"]
            for item in volume["secret"]["items"]:
                (directory / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
                (directory / item["path"]).chmod(volume["secret"]["defaultMode"])
        else:
            self.writable.append(directory)
            if volume and volume["emptyDir"].get("medium") == "Memory":
                sh(f"mount -t tmpfs tmpfs {directory}")
        rights = "g+rwX" if directory in self.writable else "g+rX"
        sh(f"chgrp -R {self.spec['securityContext']['fsGroup']} {directory}; chmod -R {rights} {directory}")
        return directory

    def command(self, words):
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(self.index)}
        fields["metadata.name"] = f"{self.node.name}-{self.index}"
        variables = {
            each["name"]: each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in self.container["env"]
        }
        words = [re.sub(r"\$\((\w+)\)", lambda name: variables[name[1]], word) for word in words]
        user = self.spec["securityContext"]
        added = self.container["securityContext"]["capabilities"].get("add", [])
        capabilities = ",".join(["-all", *(f"+{name.lower()}" for name in added)])
        run = ["chroot", str(self.root), "setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"]
        run += [f"--groups={user['fsGroup']}", f"--bounding-set={capabilities}", "--no-new-privs", "env", "-i"]
        run += [*(f"{name}={value}" for name, value in variables.items()), "/bin/electrode", *words]
        lines = [f"mount --bind -o ro {self.root} {self.root}", f"mount -t sysfs -o ro sysfs {self.root}/sys"]
        for path, source in self.mounts.items():
            mode = "rw" if source in self.writable or path == "/dev" else "ro"
            lines.append(f"mount --bind -o {mode} {source} {self.root}{path}")
        return [*self.enter, "unshare", "--mount", "sh", "-ec", "\n".join([*lines, f"exec {shlex.join(run)}"])]

    def keep_running(self):
        if self.process is None or self.process.poll() is not None:
            with self.log.open("a") as log:
                self.process = subprocess.Popen(self.command(self.container["args"]), stdout=log, stderr=log)

    def execute(self, *words):
        """As `kubectl exec POD -- electrode WORDS`."""
        done = subprocess.run(self.command(words), text=True, capture_output=True)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def passes(self, probe):
        request = self.container[probe]["httpGet"]
        [port] = [port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"]]
        connection = http.client.HTTPConnection(self.address, port, timeout=self.container[probe]["timeoutSeconds"])
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def delete(self, force):
        if self.process:
            self.process.kill() if force else self.process.terminate()
            self.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.sandbox.kill()
        self.sandbox.wait()


class Node:
    """The pods of the StatefulSet `name`. Those of all instances resolve each other's names."""

    all = []
    numbers = itertools.count(2)

    def __init__(self, directory, binary, name="electrode"):
        self.directory, self.binary, self.name, self.objects, self.pods = directory, binary, name, {}, {}
        self.ready, self.has_ipv6 = [], False
        if not self.all:
            sh("ip link set lo up; ip link add node up type bridge; ip address add 10.99.0.1/24 dev node")
            sh("ip address add fd99::1/64 dev node nodad")
        self.all.append(self)

    def claim(self, index):
        return self.directory / f"data-{self.name}-{index}"

    def delete(self, index, force=False, with_claim=False):
        self.pods.pop(index).delete(force)
        if with_claim:
            shutil.rmtree(self.claim(index))

    def reconcile(self):
        """Creates missing pods, publishes names, restarts containers, and probes."""
        for index in range(self.objects["StatefulSet", self.name]["spec"]["replicas"]):
            if index not in self.pods:
                self.pods[index] = Pod(self, index, next(self.numbers))
        for pod in self.pods.values():
            pods = [other for node in self.all for other in node.pods.values()]
            known = [other for other in pods if other is pod or other.published < time.monotonic()]
            hosts = pod.root / "etc/hosts.new"
            hosts.write_text("".join(f"{other.address} {other.dns_name}\n" for other in known))
            hosts.rename(pod.root / "etc/hosts")
            pod.keep_running()
        self.ready = [pod for pod in self.pods.values() if pod.passes("readinessProbe")]

    def wait(self, what, done):
        deadline = time.monotonic() + 120
        while self.reconcile() or not done():
            logs = "".join(f"--- {pod.index}\n{pod.log.read_text()[-1500:]}" for pod in self.pods.values())
            assert time.monotonic() < deadline, f"timed out waiting for {what}\n{logs}"
            time.sleep(0.3)

    def wait_ready(self):
        self.wait("all pods to be ready", lambda: len(self.ready) == len(self.pods))
        assert all(pod.passes("startupProbe") and pod.passes("livenessProbe") for pod in self.ready)

    def roll(self):
        for index in sorted(self.pods, reverse=True):
            self.delete(index)
            self.wait_ready()
