"""Stands in for the scheduler, the kubelet and a volume provisioner, as far as the chart needs.

It runs the pods of the namespace `default` with Podman: kubelet.py API-SOCKET DIRECTORY. Host names
are aliases in Podman's network `pods`, and volumes are directories without a size.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

SOCKET, WORK = sys.argv[1], Path(sys.argv[2])
NAMESPACE = "/api/v1/namespaces/default"
# The id that OpenShift might assign to a pod that names none.
ASSIGNED_ID = 1000680000


def api(path: str, method: str = "GET", body: Any = None) -> Any:
    """Calls the API server, and returns None for a missing object."""
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(SOCKET)
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    url = path if path.startswith("/") else f"{NAMESPACE}/{path}"
    connection.request(method, url, body and json.dumps(body), {"content-type": kind})
    response = connection.getresponse()
    answer = json.load(response)
    connection.close()
    if response.status >= 300 and response.status not in (404, 409):
        raise RuntimeError(answer)
    return answer if response.status < 300 else None


def podman(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs Podman, and captures its output."""
    return subprocess.run(["podman", *arguments], capture_output=True, text=True, check=False)


def provision(claim: Any) -> None:
    """Creates the volume of a claim. Kubernetes binds the two."""
    meta, spec = claim["metadata"], claim["spec"]
    volume = {
        "capacity": spec["resources"]["requests"],
        "accessModes": spec["accessModes"],
        "storageClassName": spec["storageClassName"],
        "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
        "hostPath": {"path": str(WORK / "claims" / meta["uid"])},
    }
    api("/api/v1/persistentvolumes", "POST", {"metadata": {"name": meta["uid"]}, "spec": volume})


class Pod:
    """A pod with any number of init containers, and one container."""

    def __init__(self, pod: Any) -> None:
        """Takes the pod as the API server returns it."""
        self.meta, self.spec = pod["metadata"], pod["spec"]
        self.name, self.path = self.meta["name"], f"pods/{self.meta['name']}"
        self.security = self.spec["securityContext"]
        self.group = self.security.get("fsGroup", ASSIGNED_ID)
        self.volumes: dict[str, Path] = {}
        self.address = ""

    def run(self) -> None:
        """Runs the pod until it is deleted."""
        binding = {"metadata": {"name": self.name}, "target": {"name": "machine"}}
        api(f"{self.path}/binding", "POST", binding)
        self.volumes = {volume["name"]: self.prepare(volume) for volume in self.spec["volumes"]}
        [main] = self.spec["containers"]
        succeeded = all(self.run_container(it) for it in self.spec.get("initContainers", []))
        while succeeded and not self.is_deleted():
            succeeded = self.run_container(main)
            policy = self.spec["restartPolicy"]
            if policy == "Never" or (policy == "OnFailure" and succeeded):
                break
            succeeded = True
            time.sleep(2)
        self.report({"phase": "Succeeded" if succeeded else "Failed"})
        while not self.is_deleted():
            time.sleep(1)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.meta["uid"]}}
        api(self.path, "DELETE", options)

    def is_deleted(self) -> bool:
        """Returns whether the pod is gone or terminating."""
        pod = api(self.path)
        meta = pod["metadata"] if pod else {}
        return meta.get("uid") != self.meta["uid"] or "deletionTimestamp" in meta

    def report(self, status: Any) -> None:
        """Updates the pod's status."""
        if not self.is_deleted():
            api(f"{self.path}/status", "PATCH", {"status": status})

    def prepare(self, volume: Any) -> Path:
        """Returns the directory of a volume, with the owners and modes that a kubelet gives it."""
        [(kind, source)] = [item for item in volume.items() if item[0] != "name"]
        directory: Path = WORK / "pods" / self.meta["uid"] / volume["name"]
        if kind == "persistentVolumeClaim":
            claim = api(f"persistentvolumeclaims/{source['claimName']}")
            directory = WORK / "claims" / claim["metadata"]["uid"]
        directory.mkdir(parents=True, exist_ok=True)
        is_writable = kind in ("persistentVolumeClaim", "emptyDir")
        if not is_writable:
            for part in source["sources"] if kind == "projected" else [{kind: source}]:
                for name, data in self.files(part).items():
                    (directory / name).write_bytes(data)
                    (directory / name).chmod(source["defaultMode"])
        if directory.stat().st_gid != self.group:
            for path in [directory, *directory.rglob("*")]:
                os.chown(path, -1, self.group)
                mode = (0o660 if is_writable else 0o440) | (0o2110 if path.is_dir() else 0)
                path.chmod(path.stat().st_mode | mode)
        return directory

    def files(self, part: Any) -> dict[str, bytes]:
        """Returns the files of a Secret, a ConfigMap or another source."""
        [(kind, source)] = part.items()
        if kind == "serviceAccountToken":
            path = f"serviceaccounts/{self.spec['serviceAccountName']}/token"
            return {source["path"]: api(path, "POST", {"spec": {}})["status"]["token"].encode()}
        if kind == "downwardAPI":
            return {it["path"]: self.field(it["fieldRef"]).encode() for it in source["items"]}
        stored = api(f"{kind.lower()}s/{source.get('secretName') or source['name']}")["data"]
        decode = base64.b64decode if kind == "secret" else str.encode
        items = source.get("items") or [{"key": key, "path": key} for key in stored]
        return {item["path"]: decode(stored[item["key"]]) for item in items}

    def field(self, reference: Any) -> str:
        """Resolves a `fieldRef`."""
        name, _, key = reference["fieldPath"].removeprefix("metadata.").partition("['")
        return str(self.meta[name][key.removesuffix("']")] if key else self.meta[name])

    def host_names(self) -> list[str]:
        """Returns the names under which other pods find this one."""
        services = api("services")["items"]
        labels = self.meta["labels"].items()
        names = [
            it["metadata"]["name"]
            for it in services
            if "selector" in it["spec"] and it["spec"]["selector"].items() <= labels
        ]
        if "subdomain" in self.spec:
            names.append(f"{self.spec['hostname']}.{self.spec['subdomain']}")
        return [f"{name}.default.svc" for name in names]

    def options(self, container: Any) -> list[str]:
        """Translates a container into the arguments of `podman run`."""
        security = container["securityContext"]
        user = f"{self.security.get('runAsUser', ASSIGNED_ID)}:{self.security.get('runAsGroup', 0)}"
        options = [f"--user={user}", f"--group-add={self.group}", "--image-volume=ignore"]
        options += [f"--cap-drop={name}" for name in security["capabilities"]["drop"]]
        options += [f"--read-only={security['readOnlyRootFilesystem']}", "--read-only-tmpfs=false"]
        options += ["--security-opt=no-new-privileges", "--network=pods", "--pull=never"]
        options += [f"--network-alias={name}" for name in self.host_names()]
        environment = {"KUBERNETES_SERVICE_HOST": "192.0.2.1", "KUBERNETES_SERVICE_PORT": "6443"}
        for source in container.get("envFrom", []):
            files = self.files({"secret": source["secretRef"]})
            environment |= {name: data.decode() for name, data in files.items()}
        for it in container.get("env", []):
            environment[it["name"]] = it.get("value") or self.field(it["valueFrom"]["fieldRef"])
        options += [f"--env={name}={value}" for name, value in environment.items()]

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda it: environment.get(it[1], it[0]), text)

        for mount in container.get("volumeMounts", []):
            part = mount.get("subPath") or expand(mount.get("subPathExpr", ""))
            mode = "ro" if mount.get("readOnly") else "rw"
            source = self.volumes[mount["name"]] / part
            options.append(f"--volume={source}:{mount['mountPath']}:{mode}")
        arguments = map(expand, container.get("args", []))
        if "command" in container:
            options.append(f"--entrypoint={json.dumps(container['command'])}")
        return [*options, container["image"], *arguments]

    def run_container(self, container: Any) -> bool:
        """Runs a container until it ends or the pod is deleted. Returns whether it succeeded."""
        command = ["podman", "run", "--rm", f"--name={self.name}", *self.options(container)]
        with (WORK / "logs" / self.name).open("a") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.address, reported = "", None
        while process.poll() is None:
            if self.is_deleted():
                podman("stop", f"--time={self.spec['terminationGracePeriodSeconds']}", self.name)
            elif "readinessProbe" in container:
                probed = [
                    self.probe(container, f"{kind}Probe") for kind in ("startup", "readiness")
                ]
                if probed != reported:
                    self.report_running(container, *probed)
                    reported = probed
            time.sleep(3 if reported == [True, True] else 1)
        print(f"{self.name}: {container['name']} ended with {process.returncode}", flush=True)
        if "readinessProbe" in container:
            self.report_running(container, False, False)
        return process.returncode == 0

    def report_running(self, container: Any, started: bool, ready: bool) -> None:
        """Reports the results of the probes."""
        status = {"name": container["name"], "started": started, "ready": ready}
        self.report(
            {
                "phase": "Running",
                "podIP": self.address or None,
                "podIPs": [{"ip": self.address}] if self.address else None,
                "conditions": [{"type": "Ready", "status": str(ready)}],
                "containerStatuses": [status],
            }
        )

    def probe(self, container: Any, name: str) -> bool:
        """Runs a probe once."""
        if not self.address:
            template = "--format={{.NetworkSettings.Networks.pods.IPAddress}}"
            self.address = podman("container", "inspect", template, self.name).stdout.strip()
        if not self.address:
            return False
        probe = container[name]
        if "exec" in probe:
            return podman("exec", self.name, *probe["exec"]["command"]).returncode == 0
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        # A kubelet does not verify certificates either.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        port = ports[probe["httpGet"]["port"]]
        connection = http.client.HTTPSConnection(self.address, port, timeout=5, context=context)
        try:
            connection.request("GET", probe["httpGet"]["path"])
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()


def main() -> None:
    """Provisions claims and starts pods, for ever."""
    (WORK / "logs").mkdir()
    seen: set[str] = set()
    while True:
        claims = {it["metadata"]["name"]: it for it in api("persistentvolumeclaims")["items"]}
        for claim in claims.values():
            if claim["metadata"]["uid"] not in seen:
                seen.add(claim["metadata"]["uid"])
                provision(claim)
        usable = {name for name, it in claims.items() if "deletionTimestamp" not in it["metadata"]}
        for pod in api("pods")["items"]:
            sources = [it.get("persistentVolumeClaim") for it in pod["spec"]["volumes"]]
            needed = {source["claimName"] for source in sources if source}
            if pod["metadata"]["uid"] not in seen and needed <= usable:
                seen.add(pod["metadata"]["uid"])
                threading.Thread(target=Pod(pod).run, daemon=True).start()
        time.sleep(1)


main()
