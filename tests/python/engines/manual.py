"""Reads settings from docs/engines.md, so that the tests run the lines that users paste."""

import re
from collections.abc import Mapping
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs/engines.md"


def documented(heading: str, examples: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns the first block of properties under `heading`. `examples` maps example values to their replacements."""
    found = re.search(
        rf"^#+ {re.escape(heading)}\n(?:(?!^#).)*?^```properties\n(.*?)^```", PAGE.read_text(), re.M | re.S
    )
    assert found, f"{PAGE} has no properties under the heading {heading}"
    settings = dict(line.split("=", 1) for line in found[1].splitlines())
    return {key: (examples or {}).get(value, value) for key, value in settings.items()}
