"""The manual's lines that export the output of a command."""

import re
import subprocess
from pathlib import Path

DOCS = Path(__file__).parents[3] / "docs"


def test_an_export_prints_no_secret_when_its_command_fails():
    """Without an operand, `export` prints the whole environment."""
    pages = [page.read_text() for page in DOCS.rglob("*.md")]
    lines = [line for page in pages for line in re.findall(r"^ *export .*\$\(goosefs .*", page, re.MULTILINE)]
    assert lines
    for line in lines:
        script = f"export AWS_SECRET_ACCESS_KEY=secret; goosefs() {{ return 1; }}; {line}"
        done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=True)
        assert not done.stdout, line
