"""Starts a query engine in a process of its own, connected by the lines of the manual."""

import dataclasses
import json
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import extras
from prerequisites import prepare
from s3.gateway import Endpoint
from stores.s3 import clean_environment

MANUAL = Path(__file__).parents[3] / "docs/use/query-engines.md"
DRIVER = Path(__file__).with_name("driver.py")
TABLE_ENGINES = ["Polars", "DuckDB", "ClickHouse", "DataFusion", "Daft"]
NO_TELEMETRY = {"DO_NOT_TRACK": "1", "SCARF_NO_ANALYTICS": "1", "DAFT_ANALYTICS_ENABLED": "0"}


@dataclasses.dataclass(frozen=True)
class Reply:
    result: Any
    # The time within the engine's process.
    seconds: float


class Engine:
    """An engine whose bucket `lake` is `bucket` at `endpoint`. `name` is the heading of its section in the manual."""

    def __init__(self, name: str, endpoint: Endpoint, bucket: str) -> None:
        self.uri = f"s3://{bucket}"
        connection_block, self._example = (re.sub(r"\blake\b", bucket, block) for block in documented(name))
        python = prepare("duckdb") if name == "DuckDB" else extras.environment("native-engines") / "python"
        self._home = tempfile.TemporaryDirectory(prefix="goosefs-engine-")
        environment = clean_environment() | NO_TELEMETRY | endpoint.variables() | {"HOME": self._home.name}
        self._process = subprocess.Popen(
            [python, "-I", DRIVER, name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=self._home.name,
            env=environment,
        )
        self._send(connection_block)

    def call(self, method: str, *arguments: object) -> Reply:
        """Calls a method of the engine's class in `driver.py`."""
        self._send([method, *arguments])
        assert self._process.stdout
        line = self._process.stdout.readline()
        assert line, f"the engine ended during {method}{arguments}; its error is on stderr"
        return Reply(**json.loads(line))

    def run_example(self) -> Any:
        """Returns the output of the manual's query."""
        return self.call("execute", self._example).result

    def query(self, sql: str, keys: str) -> Any:
        """Returns the rows of a statement on the table `t`, which has the Parquet files that match `keys`."""
        return self.call("query", sql, f"{self.uri}/{keys}").result

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
        self._home.cleanup()

    def _send(self, message: object) -> None:
        print(json.dumps(message), file=self._process.stdin, flush=True)


def documented(heading: str) -> list[str]:
    """Returns the Python blocks of a section of the manual."""
    section = MANUAL.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"^```python\n(.*?)^```", section, re.M | re.S)
