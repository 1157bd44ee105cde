"""The values of a released chart keep their effect on rights and network rules.

`released/RELEASE` holds that chart's default values, and the access that they granted. Each of its variants has further
values, and the lines that those added and removed. The files are frozen: a new right needs a new value that is off by
default. Releases 0.6.0 and 0.7.0 have the values and templates of 0.5.0, whose files therefore pin them too.
"""

import shutil
from pathlib import Path

import pytest
import yaml

from kubernetes import access
from kubernetes.rig import CHART
from kubernetes.test_chart import render

RELEASED = Path(__file__).with_name("released")
VARIANTS = [
    pytest.param(release, variant, id=f"{release.name}-{name}")
    for release in sorted(RELEASED.iterdir())
    for name, variant in yaml.safe_load((release / "variants.yaml").read_text()).items()
]


def assert_released_access(release, variant, chart):
    default = set((release / "access.txt").read_text().splitlines())
    expected = default.difference(variant["removed"].splitlines()).union(variant["added"].splitlines())
    assert access.describe(render(variant["values"], chart=chart)) == expected


@pytest.mark.parametrize(("release", "variant"), VARIANTS)
def test_released_values_grant_the_same_access(release, variant):
    assert_released_access(release, variant, CHART)


@pytest.mark.parametrize(("release", "variant"), VARIANTS)
def test_reused_values_grant_the_same_access(release, variant, tmp_path):
    """`helm upgrade --reuse-values` replaces the new chart's defaults with the old one's, so new keys are absent."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    shutil.copy(release / "values.yaml", chart)
    assert_released_access(release, variant, chart)


def test_the_upgrade_step_for_nodes_leaves_no_cluster_role():
    kinds = {kind for kind, _ in render({"nodes": {"enabled": False}})}
    assert "Role" in kinds and kinds.isdisjoint({"ClusterRole", "ClusterRoleBinding"})
