"""Reads settings from the manual, so that the tests run the lines that users paste."""

import re
from collections.abc import Mapping
from pathlib import Path

PAGES = [Path(__file__).parents[3] / page for page in ("docs/use/spark.md", "docs/use/engines.md")]


def documented(heading: str, examples: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns the first block of properties under `heading`. `examples` maps example values to their replacements."""
    text = "\n".join(page.read_text() for page in PAGES)
    found = re.search(rf"^#+ {re.escape(heading)}\n(?:(?!^#).)*?^```properties\n(.*?)^```", text, re.M | re.S)
    assert found, f"the manual has no properties under the heading {heading}"
    settings = dict(line.split("=", 1) for line in found[1].splitlines())
    return {key: (examples or {}).get(value, value) for key, value in settings.items()}
