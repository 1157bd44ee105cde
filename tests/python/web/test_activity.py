"""The activity page in Chromium."""

import pytest

from monitoring.activity import MIB, await_row
from s3.gateway import Endpoint, local_port, read
from web.support import login_link

pytestmark = pytest.mark.full

MARKUP = "<img src=x onerror=alert(1)>"


def test_the_page_shows_directories_users_advice_and_the_hit_ratio_by_size(page, start_cluster, bucket):
    cluster = start_cluster({"goosefs.worker.tieredstore.level0.dirs.quota": "16MB"})
    page.log_in(login_link(cluster))
    page.follow("Activity")
    assert "not served any reads" in page.text()

    bucket.put_many({f"train/{number}": b"x" * MIB for number in range(24)} | {f"{MARKUP}/f": b"x" * MIB})
    for _ in range(4):
        cluster.cli("fs", "cat", f"/data/{MARKUP}/f", user="bob")
    trainer = Endpoint.create_key(cluster.cli, local_port(cluster), "ann").client()
    for number in [*range(24)] * 3:
        read(trainer, f"train/{number}")
    hits = await_row(cluster, "/data/train", 72 * MIB)["cacheBytes"] / (72 * MIB)

    page.follow("5 min")
    page.reload_until("The cache is too small")
    assert f"{hits:.1%}" in page.row("/data/train") and f"{hits:.1%}" in page.row("ann")
    assert "75.0%" in page.row(MARKUP) and "75.0%" in page.row("bob")
    points = page.main.get_by_role("img", name="Hit ratio by cache size").locator("circle").all()
    _, current, double, quadruple = (point.bounding_box()["y"] for point in points)
    assert current > double == quadruple, "twice the size holds all data"
    page.follow("/data/train")
    assert "1.00MB" in page.text()
    page.follow("Activity")
