"""A real kube-apiserver with its etcd, on loopback. It stores and validates; nothing schedules."""

import json
import secrets
import subprocess
import time


class ApiServer:
    def __init__(self, directory):
        key, tokens, token = directory / "service-accounts.key", directory / "tokens.csv", secrets.token_hex()
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
        tokens.write_text(f"{token},admin,admin,system:masters\n")
        etcd = ["etcd", f"--data-dir={directory}/etcd", "--unsafe-no-fsync"]
        server = [
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=10.99.0.1",
            f"--cert-dir={directory}/certificates",
            f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.98.0.0/24",
            "--disable-admission-plugins=ServiceAccount",
        ]
        log = directory / "api-server.log"
        with log.open("w") as output:
            self.processes = [subprocess.Popen(words, stdout=output, stderr=output) for words in (etcd, server)]
        self.command = ["kubectl", "--server=https://127.0.0.1:6443", "--insecure-skip-tls-verify", f"--token={token}"]
        self.command += ["--kubeconfig=/dev/null", f"--cache-dir={directory}/cache", "--namespace=electrode"]
        deadline = time.monotonic() + 300
        while self.run("get", "--raw=/readyz").returncode:
            assert time.monotonic() < deadline and self.processes[1].poll() is None, log.read_text()[-3000:]
            time.sleep(1)

    def run(self, *words, input=None):
        return subprocess.run([*self.command, *words], input=input, text=True, capture_output=True)

    def kubectl(self, *words):
        done = self.run(*words)
        assert done.returncode == 0, f"kubectl {words}: {done.stderr}"
        return done.stdout

    def objects(self):
        """The namespace's objects with the server's defaults, by kind and name."""
        kinds = "statefulsets,services,configmaps,secrets,poddisruptionbudgets"
        items = json.loads(self.kubectl("get", kinds, "--output=json"))["items"]
        return {(item["kind"], item["metadata"]["name"]): item for item in items}

    def admits(self, template):
        """Whether the namespace's Pod Security level admits a pod of this template."""
        volumes = [*template["spec"]["volumes"], {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "electrode-0"}}
        pod["spec"] = {**template["spec"], "volumes": volumes}
        done = self.run("create", "--dry-run=server", "--filename=-", input=json.dumps(pod))
        assert done.returncode == 0 or "violates PodSecurity" in done.stderr, done.stderr
        return done.returncode == 0

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()
