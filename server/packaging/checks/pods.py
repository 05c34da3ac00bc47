#!/usr/bin/env python3
"""Stands in for the kubelets and the DNS of a test cluster; cluster.sh starts it.

Each scheduled Pod gets a network namespace with a new address. Its containers run one after the
other through `container` of image.sh, with their variables, volumes and HTTP probes. Volumes are
filled once, probes have no delays, and a failed liveness probe restarts nothing. A Service's name
resolves to its ready endpoints, since no kube-proxy serves a cluster IP.

In the working directory it reads images/NAME-TAG, and writes volumes/PV, pods/UID, POD.log and
POD.pid. While a file POD.down exists, that Pod's container is killed and not restarted.
"""

import base64
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

# A Kubernetes object, or a part of one.
Json = dict[str, Any]

CHECK = Path(__file__).parent.parent / "check"
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
PERIOD_SECONDS = 1


class MissingObject(Exception):
    """A Pod needs a Secret or ConfigMap that does not exist yet."""


def api(path: str, method: str = "GET", body: Json | None = None, group: str = "api/v1") -> Json:
    """Calls `kubectl proxy`. The result is empty if the object is gone or was replaced."""
    kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
    request = urllib.request.Request(
        f"http://127.0.0.1:8001/{group}/namespaces/store/{path}",
        json.dumps(body).encode() if body else None,
        {"Content-Type": f"application/{kind}"},
        method=method,
    )
    try:
        with HTTP.open(request) as reply:
            return dict(json.load(reply))
    except urllib.error.HTTPError as error:
        if error.code in (404, 409):
            return {}
        raise


def referenced(source: Json) -> dict[str, str]:
    """The data of the Secret or ConfigMap that a volume, envFrom or valueFrom names."""
    ((kind, reference),) = (item for item in source.items() if item[0] != "name")
    is_secret = kind.startswith("secret")
    name = reference.get("secretName") or reference["name"]
    found = api(f"{'secrets' if is_secret else 'configmaps'}/{name}")
    if not found:
        if reference.get("optional"):
            return {}
        raise MissingObject(name)
    data: dict[str, str] = found["data"]
    if is_secret:
        data = {key: base64.b64decode(value).decode() for key, value in data.items()}
    if "items" in reference:
        return {item["path"]: data[item["key"]] for item in reference["items"]}
    return data


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


def send(unshare: subprocess.Popen[bytes], name: str) -> None:
    """Signals a container's process 1, which is the only child of its `unshare`."""
    subprocess.run(["pkill", f"--signal={name}", f"--parent={unshare.pid}"], check=False)


class Pod:
    """One Pod, from its scheduling to its deletion."""

    def __init__(self, pod: Json, host: int) -> None:
        self.metadata, self.spec = pod["metadata"], pod["spec"]
        self.name = self.metadata["name"]
        self.host = host
        # The main thread sets this.
        self.is_deleted = False
        self.reported: Json = {}

    def run(self) -> None:
        subprocess.run([CHECK, "--inside", "add_host", str(self.host)], check=True)
        containers = self.spec.get("initContainers", []) + self.spec["containers"]
        succeeded = all(self.run_with_restarts(container) for container in containers)
        subprocess.run(["ip", "link", "delete", f"to{self.host}"], check=True)
        self.report("Succeeded" if succeeded else "Failed")
        while not self.is_deleted:
            time.sleep(PERIOD_SECONDS)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
        api(f"pods/{self.name}", "DELETE", options)

    def run_with_restarts(self, container: Json) -> bool:
        policy = self.spec["restartPolicy"]
        while not self.is_deleted:
            try:
                if not self.is_down():
                    status = self.supervise(container, self.start(container))
                    print(f"{self.name} exited with {status}")
                    if policy == "Never" or (policy == "OnFailure" and status == 0):
                        return status == 0
                    self.report("Running")
            except MissingObject as name:
                print(f"{self.name} waits for {name}")
            time.sleep(PERIOD_SECONDS)
        return False

    def start(self, container: Json) -> subprocess.Popen[bytes]:
        variables = self.variables(container)
        volumes = {volume["name"]: volume for volume in self.spec.get("volumes", [])}
        mounts = " ".join(
            f"{self.folder(volumes[mount['name']])}:{mount['mountPath']}"
            for mount in container.get("volumeMounts", [])
        )
        image = "images/" + container["image"].replace(":", "-")
        user = str(self.spec["securityContext"]["runAsUser"])
        command = ["nsenter", f"--net=/run/netns/host{self.host}", str(CHECK), "--inside"]
        command += ["container", image, user, mounts]
        command += [expand(word, variables) for word in container["command"]]
        words = " ".join(f"{name}={value}" for name, value in variables.items())
        with open(f"{self.name}.log", "a") as log:
            process = subprocess.Popen(
                command, env={**os.environ, "variables": words}, stdout=log, stderr=log
            )
        Path(f"{self.name}.pid").write_text(f"{process.pid}\n")
        return process

    def supervise(self, container: Json, process: subprocess.Popen[bytes]) -> int:
        """Probes the container until it ends, and returns its exit status."""
        pending = [kind for kind in ("startupProbe", "livenessProbe") if kind in container]
        while process.poll() is None:
            # A process 1 ignores SIGTERM until it has installed its handler.
            if self.is_down() or (self.is_deleted and pending):
                send(process, "KILL")
            elif self.is_deleted:
                self.terminate(process)
            else:
                pending = [kind for kind in pending if not self.probe(container, kind)]
                self.report("Running", not pending and self.probe(container, "readinessProbe"))
                time.sleep(PERIOD_SECONDS)
        return process.returncode

    def terminate(self, process: subprocess.Popen[bytes]) -> None:
        send(process, "TERM")
        try:
            process.wait(self.spec["terminationGracePeriodSeconds"])
        except subprocess.TimeoutExpired:
            print(f"{self.name} ignored SIGTERM")
            send(process, "KILL")

    def variables(self, container: Json) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in container.get("envFrom", []):
            variables |= referenced(source)
        for variable in container.get("env", []):
            name, source = variable["name"], variable.get("valueFrom")
            if not source:
                variables[name] = expand(variable["value"], variables)
            elif "fieldRef" in source:
                field = source["fieldRef"]["fieldPath"].removeprefix("metadata.")
                variables[name] = self.metadata[field]
            elif data := referenced(source):
                variables[name] = data[source["secretKeyRef"]["key"]]
        return variables

    def folder(self, volume: Json) -> Path:
        """Prepares a volume, with the Pod's fsGroup."""
        if claim := volume.get("persistentVolumeClaim"):
            bound = api(f"persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            folder, mode, files = Path("volumes", bound), 0o2775, {}
        else:
            folder = Path("pods", self.metadata["uid"], volume["name"])
            mode, files = 0o2755, referenced(volume)
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
        folder.chmod(mode)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod((volume.get("secret") or volume["configMap"])["defaultMode"])
        return folder

    def probe(self, container: Json, kind: str) -> bool:
        if kind not in container:
            return True
        get, timeout = container[kind]["httpGet"], container[kind]["timeoutSeconds"]
        (port,) = (port for port in container["ports"] if port["name"] == get["port"])
        url = f"http://10.0.0.{self.host}:{port['containerPort']}{get['path']}"
        try:
            with HTTP.open(url, timeout=timeout):
                return True
        except OSError:
            return False

    def report(self, phase: str, is_ready: bool = False) -> None:
        conditions = [{"type": "Ready", "status": str(is_ready)}]
        status = {"phase": phase, "podIP": f"10.0.0.{self.host}", "conditions": conditions}
        if status != self.reported:
            api(f"pods/{self.name}/status", "PATCH", {"status": status})
            self.reported = status

    def is_down(self) -> bool:
        return Path(f"{self.name}.down").exists()


def dns_records() -> Iterator[str]:
    for endpoints in api("endpointslices", group="apis/discovery.k8s.io/v1")["items"]:
        service = endpoints["metadata"]["labels"]["kubernetes.io/service-name"]
        for endpoint in endpoints["endpoints"] or []:
            if endpoint["conditions"]["ready"]:
                name = ".".join(filter(None, [endpoint.get("hostname"), service]))
                yield f"{endpoint['addresses'][0]} {name}.store.svc.cluster.local\n"


def main(dnsmasq_pid: int) -> None:
    pods: dict[str, Pod] = {}
    runs: list[Future[None]] = []
    hosts = itertools.count(1)
    threads = ThreadPoolExecutor(max_workers=64)
    while True:
        listed = {pod["metadata"]["uid"]: pod for pod in api("pods")["items"]}
        for uid, pod in listed.items():
            if uid not in pods and "nodeName" in pod["spec"]:
                pods[uid] = Pod(pod, next(hosts))
                runs.append(threads.submit(pods[uid].run))
        for uid, pod in pods.items():
            pod.is_deleted = uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]
        for run in runs:
            if run.done():
                run.result()  # Raises the thread's exception.
        records = "".join(sorted(dns_records()))
        if records != Path("hosts").read_text():
            Path("hosts").write_text(records)
            os.kill(dnsmasq_pid, signal.SIGHUP)
        time.sleep(PERIOD_SECONDS)


if __name__ == "__main__":
    main(int(sys.argv[1]))
