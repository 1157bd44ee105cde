"""The GitHub workflows, as far as they can be checked without GitHub."""

import re
import subprocess

import pytest

from built_packages import CHECKOUT
from prerequisites import prepare

pytestmark = pytest.mark.full

WORKFLOWS = sorted(CHECKOUT.glob(".github/workflows/*.yml"))


def test_actionlint_accepts_the_workflows() -> None:
    subprocess.run([prepare("actionlint"), *WORKFLOWS], cwd=CHECKOUT, check=True)


def test_the_workflows_and_the_containerfile_pin_the_rust_that_x_installs() -> None:
    [tested] = re.findall(r"^tested_rust=(.+)$", (CHECKOUT / "x").read_text(), re.MULTILINE)
    for path in [".github/workflows/release.yml", ".github/workflows/x.yml", "packaging/image/Containerfile"]:
        pins = re.findall(r"(?:RUSTUP_TOOLCHAIN: |rust:)([\d.]+)", (CHECKOUT / path).read_text())
        assert pins == [tested], path
