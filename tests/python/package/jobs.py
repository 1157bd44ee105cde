"""Drives `programs/job.py`."""

import ast
import dataclasses
import select
import subprocess
from typing import Any

from package import scenarios


@dataclasses.dataclass
class Job:
    process: subprocess.Popen[str]
    bucket: str

    def __call__(self, expression: str) -> Any:
        """Returns the value of an expression, or the name of its exception. `@` is the bucket's URL, `$` its name."""
        assert self.process.stdout
        line = expression.replace("@", "s3://$").replace("$", self.bucket)
        print(line, file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], scenarios.SECONDS_MAX)[0], "the job hangs"
        return ast.literal_eval(self.process.stdout.readline())
