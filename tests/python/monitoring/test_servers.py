"""The reports show versions, the feature level, gateways, and settings that differ."""

import re
import subprocess

from conftest import eventually
from monitoring.fleet import SECONDS, running_fleet
from s3.gateway import proxy_process

SECRET = "a-token-of-one-master-that-nobody-may-see"


def test_reports_show_each_server_and_the_settings_that_differ(tmp_path, moto_server):
    with running_fleet(tmp_path, moto_server, {"goosefs.worker.shutdown.timeout": "20s"}) as fleet:
        version = subprocess.check_output([fleet.binary, "--version"], text=True).split()[1]

        def states(role):
            servers = fleet.document("report", "servers")["servers"]
            return {it["address"]: (it["state"], it["version"]) for it in servers if it["role"] == role}

        assert fleet.document("report", "servers")["differingSettings"] == []
        standby = (fleet.leader() + 1) % len(fleet.MASTERS)
        standby_address = f"127.0.0.1:{fleet.ports[standby]['rpc']}"
        fleet.kill(standby)
        assert states("master")[standby_address] == ("unavailable", None)
        own = {"goosefs.master.request.timeout": "77s", "goosefs.master.ufs.active.sync.webhook.token": SECRET}
        command = fleet.command(["master"], f"master{standby}", fleet.master(standby) | own)
        fleet.spawn(f"master{standby}", command).wait_for_http(fleet.ports[standby]["web"])

        fleet.processes["worker1"].terminate()
        assert fleet.processes["worker1"].wait(SECONDS) == 0
        workers = {
            f"{it['host']}:{it['rpcPort']}": it["state"] for it in fleet.document("report", "capacity")["workers"]
        }
        assert workers == {fleet.worker_address(0): "LIVE", fleet.worker_address(1): "STOPPED"}
        assert fleet.document("report", "capacity", "--lost")["workers"] == []
        fleet.start_worker(1, {"goosefs.worker.scrub.bandwidth": "3MB"})

        with proxy_process(fleet, fleet.address) as (gateway, port):
            listed = {f"127.0.0.1:{port}": ("live", version)}
            eventually(lambda: states("gateway") == listed, SECONDS, "the gateway")
            assert sorted(states("master").values()) == [("leader", version), *[("standby", version)] * 2]
            assert list(states("worker").values()) == [("active", version)] * 2

            report = fleet.document("report", "servers")
            differing = {
                it["key"]: {v["value"]: v["servers"] for v in it["values"]} for it in report["differingSettings"]
            }
            assert differing.keys() == {*own, "goosefs.worker.scrub.bandwidth"}
            assert differing["goosefs.master.request.timeout"]["77s"] == [f"master {standby_address}"]
            text = fleet.run("fsadmin", "report", "servers")
            assert f"3MB: worker {fleet.worker_address(1)}\n" in text and SECRET not in text + str(report)
            stranger = fleet.document("report", "servers", settings={"goosefs.security.login.username": "stranger"})
            assert stranger["differingSettings"] is None and stranger["servers"] == report["servers"]

            summary = fleet.run("fsadmin", "report")
            assert f"Feature Level: {report['supportedFeatureLevel']}\n" in summary
            assert f"Worker Versions: {version} (2)\n" in summary and f"S3 Gateways: 127.0.0.1:{port}\n" in summary
            assert re.search(rf"LIVE .* {version}\n", fleet.run("fsadmin", "report", "capacity"))

            fleet.fail_over()
            eventually(lambda: states("gateway") == listed, SECONDS, "the gateway after a failover")
            gateway.terminate()
            eventually(lambda: not states("gateway"), SECONDS, "the gateway to leave")
