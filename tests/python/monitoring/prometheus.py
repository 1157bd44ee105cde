"""A real Prometheus with the shipped alert rules."""

import contextlib
import json
import re
import subprocess
import urllib.parse
from pathlib import Path

from conftest import START_SECONDS, eventually, free_ports, get
from prerequisites import prepare

SHIPPED = Path(__file__).parents[3] / "packaging/monitoring"
RULES = (SHIPPED / "alerts.yml").read_text()


def shortened(rules):
    """Returns the rules with seconds instead of minutes and hours. Expressions and thresholds are unchanged."""
    rules = re.sub(r"for: \d+m", "for: 1s", rules)
    return re.sub(r"offset \d+m", "offset 5s", re.sub(r"\[\d+[mh]\]", "[10s]", rules))


@contextlib.contextmanager
def prometheus(directory, ports, masters=(), rules=RULES, **scraping):
    """Scrapes the ports and the doctor of the `masters`, and yields a function that calls Prometheus's HTTP API.

    `scraping` holds options for every job.
    """
    program = prepare("prometheus")

    def job(name, ports, **options):
        return {"job_name": name, "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in ports]}], **options}

    jobs = [job("goosefs", ports), job("doctor", masters, metrics_path="/metrics/doctor", scrape_interval="3s")]
    intervals = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    (directory / "rules.yml").write_text(rules)
    config = {"global": intervals, "rule_files": ["rules.yml"], "scrape_configs": [it | scraping for it in jobs]}
    (directory / "prometheus.yml").write_text(json.dumps(config))
    (port,) = free_ports(1)

    def api(path, **parameters):
        page = get(port, f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}")
        return page and json.loads(page)["data"]

    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{port}"]
    with subprocess.Popen([program, *flags, "--log.level=warn"], cwd=directory) as process:
        try:
            eventually(lambda: get(port, "/-/ready"), START_SECONDS, "Prometheus to be ready")
            yield api
        finally:
            process.kill()


def firing(api):
    """Returns the names and summaries of the alerts that fire."""
    alerts = eventually(lambda: api("alerts"))["alerts"]
    found = {}
    for alert in filter(lambda alert: alert["state"] == "firing", alerts):
        name = alert["labels"]["alertname"].removeprefix("GooseFS")
        found[name] = found.get(name, "") + alert["annotations"]["summary"]
    return found
