"""/metrics on every role, and the shipped dashboard and alert rules on a real Prometheus."""

import getpass
import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from conftest import eventually, get
from fuse.mount import Mount, why_unavailable
from monitoring.prometheus import SHIPPED, prometheus
from prerequisites import prepare
from s3.gateway import Endpoint, local_port, read

HERE = Path(__file__).parent
METRIC_NAME = re.compile(r"\b(?:goosefs|Master|Cluster)_\w+")


def families(page):
    """Returns the type of each metric, after checking that every sample has a type and a description."""
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", page, re.MULTILINE))
    helps = dict(re.findall(r"^# HELP (\S+) (.+)$", page, re.MULTILINE))
    for name in re.findall(r"^\w+", page, re.MULTILINE):
        family = name if name in types else re.sub("_(total|bucket|sum|count)$", "", name)
        assert types.get(family) in ("counter", "gauge", "histogram") and helps[family], name
    return types


def sample(page, name):
    return float(re.search(rf"^{re.escape(name)} (\S+)$", page, re.MULTILINE)[1])


def promtool(*arguments, **options):
    program = prepare("promtool")
    return subprocess.run([program, *arguments], capture_output=True, text=True, timeout=120, **options)


def test_every_server_exports_typed_metrics_with_latency_histograms(cluster, fs, bucket):
    bucket.put("file", b"x" * 100)
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
    assert fs.read_file("/data/file") == read(s3, "file")
    master, worker, gateway = cluster.ports["web"], cluster.ports["worker_web"], local_port(cluster)
    histograms = {
        master: 'goosefs_master_request_seconds_count{method="GetStatus",service="FileSystemMasterClientService"}',
        worker: "goosefs_worker_read_miss_seconds_count",
        gateway: 'goosefs_proxy_request_seconds_count{operation="GetObject",status="200"}',
    }
    for port, histogram in histograms.items():
        for path in ["/metrics", "/metrics/prometheus", "/metrics/prometheus/"]:
            page = get(port, path)
            assert families(page)[histogram.partition("_count")[0]] == "histogram"
            assert sample(page, histogram) >= 1

    # The master's metrics keep the names that they had when all of them were gauges.
    names = json.loads(get(master, "/metrics/json"))
    page = get(master, "/metrics")
    types = families(page)
    assert all(sample(page, name.replace(".", "_")) >= 0 for name in names)
    assert (types["Master_IsLeader"], types["Master_RefusedCalls"]) == ("gauge", "counter")
    assert "\nMaster_IsLeader 1\n" in page
    # The gateway calls the master over the native protocol.
    assert sample(page, 'goosefs_master_request_seconds_count{method="ResolveAccessKey",service="AccessKeys"}') >= 1


@pytest.mark.full
def test_promtool_accepts_the_alert_rules_and_they_fire_when_they_should():
    for arguments in [("check", "rules", SHIPPED / "alerts.yml"), ("test", "rules", HERE / "alerts_test.yml")]:
        done = promtool(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.full
def test_the_dashboard_and_the_alerts_work_on_prometheus(cluster, fs, bucket, tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    variables = {"$cluster": ".*", "$namespace": ".*", "$__rate_interval": "1m", "$__range": "5m"}
    panels = json.loads((SHIPPED / "dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    queries = [re.sub(r"\$\w+", lambda found: variables[found[0]], query) for query in queries]
    assert len(queries) > len(panels)
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
    ports = [cluster.ports["web"], cluster.ports["worker_web"], local_port(cluster)]

    with Mount(cluster) as mount, prometheus(tmp_path, [*ports, mount.port], masters=ports[:1]) as api:

        def has_numbers(query):
            return any(it["value"][1] != "NaN" for it in (api("query", query=query) or {}).get("result", []))

        def work_until_all_have_numbers():
            key = os.urandom(8).hex()
            bucket.put(key, b"x" * 100_000)
            assert fs.read_file(f"/data/{key}") == fs.read_file(f"/data/{key}") == read(s3, key)
            assert mount.sh(f"wc -c < {key}; ! stat missing").strip() == "100000"
            queries[:] = [query for query in queries if not has_numbers(query)]
            return not queries

        # The list is printed on a failure, when it holds the queries that are left.
        eventually(work_until_all_have_numbers, 90, queries)
        eventually(lambda: [target["health"] for target in api("targets")["activeTargets"]] == ["up"] * 5)
        assert api("metadata", metric="Master_RefusedCalls")["Master_RefusedCalls"][0]["type"] == "counter"

        # A rule about a misspelled metric would never fire.
        named = set(METRIC_NAME.findall((SHIPPED / "alerts.yml").read_text()))
        eventually(lambda: named <= set(api("label/__name__/values")), what=f"samples of each of {named}")
        eventually(lambda: {rule["health"] for rule in api("rules")["groups"][0]["rules"]} == {"ok"})
        assert [alert for alert in api("alerts")["alerts"] if alert["state"] == "firing"] == []
        families(get(mount.port, "/metrics"))
        mount.kill()
        eventually(lambda: any(it["labels"]["alertname"] == "GooseFSServerDown" for it in api("alerts")["alerts"]))
