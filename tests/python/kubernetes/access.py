"""Describes the access that a rendered chart grants, as one line for each right or network rule."""

import json
import re
from collections.abc import Iterator
from typing import Any

Json = dict[str, Any]

POD_FIELDS = [
    "serviceAccountName",
    "automountServiceAccountToken",
    "hostNetwork",
    "hostPID",
    "hostIPC",
    "securityContext",
]
DRIVER_FIELDS = ["fsGroupPolicy", "tokenRequests", "volumeLifecycleModes"]
# The settings that decide who can log in, and as whom. Those that only name a file are left out.
LOGIN_SETTING = re.compile(r"^goosefs\.[^=\n]*security\.[^=\n]*(?<!\.file)=.*", re.MULTILINE)
HOOK_HASH = re.compile(r"-[0-9a-f]{6,}$")
OWN_LABELS = {"app.kubernetes.io/name": "goosefs", "app.kubernetes.io/instance": "goosefs"}
COMPONENT = "app.kubernetes.io/component"


def describe(objects: dict[tuple[str, str], Json]) -> set[str]:
    """Takes the objects of a release named goosefs, by kind and name."""
    return {f"{kind} {HOOK_HASH.sub('', name)} {fact}" for (kind, name), it in objects.items() for fact in facts(it)}


def facts(it: Json) -> Iterator[str]:
    spec = it.get("spec", {})
    match it["kind"]:
        case "Role" | "ClusterRole":
            for rule in it["rules"]:
                yield f"allows {text(rule)}"
        case "RoleBinding" | "ClusterRoleBinding":
            for subject in it["subjects"]:
                yield f"gives {it['roleRef']['kind']} {it['roleRef']['name']} to {text(subject)}"
        case "ServiceAccount":
            annotations = it["metadata"].get("annotations") or {}
            yield from fields(annotations, [key for key in annotations if not key.startswith("helm.sh/")])
        case "NetworkPolicy":
            yield from network_rules(spec)
        case "Service":
            yield f"exposes {text([port['port'] for port in spec['ports']])} as {spec.get('type', 'ClusterIP')}"
        case "CSIDriver":
            yield from fields(spec, DRIVER_FIELDS)
        case "ConfigMap":
            yield from LOGIN_SETTING.findall(it.get("data", {}).get("goosefs-site.properties", ""))
        case "CronJob":
            yield from privileges(spec["jobTemplate"]["spec"]["template"]["spec"])
        case "DaemonSet" | "Deployment" | "Job" | "StatefulSet":
            yield from privileges(spec["template"]["spec"])
        case "Pod":
            yield from privileges(spec)


def network_rules(policy: Json) -> Iterator[str]:
    yield f"limits {text(policy['policyTypes'])} of {peer_name({'podSelector': policy['podSelector']})}"
    for rule in policy["ingress"]:
        for peer in [peer_name(it) for it in rule.get("from") or []] or ["everybody"]:
            yield f"opens {text(rule.get('ports'))} to {peer}"


def peer_name(peer: Json) -> str:
    component = peer.get("podSelector", {}).get("matchLabels", {}).get(COMPONENT)
    labels = OWN_LABELS | ({COMPONENT: component} if component else {})
    return f"the release's {component or 'pod'}s" if peer == {"podSelector": {"matchLabels": labels}} else text(peer)


def privileges(pod: Json) -> Iterator[str]:
    yield from fields(pod, POD_FIELDS)
    for container in pod["containers"] + pod.get("initContainers", []):
        yield f"runs {container['name']} with {text(container.get('securityContext'))}"
        for port in container.get("ports", []):
            yield from fields(port, ["hostPort"])
    for volume in pod.get("volumes", []):
        if "hostPath" in volume:
            yield f"mounts the host's {volume['hostPath']['path']}"
        for source in [volume, *volume.get("projected", {}).get("sources", [])]:
            if secret := source.get("secret"):
                keys = [item["key"] for item in secret.get("items", [])]
                yield f"mounts {text(keys or 'all')} of the Secret {secret.get('secretName') or secret['name']}"


def fields(document: Json, keys: list[str]) -> list[str]:
    return [f"has {key} {text(document[key])}" for key in keys if key in document]


def text(value: object) -> str:
    return json.dumps(value, sort_keys=True).replace('""', "''").replace('"', "")
