"""The id that `formatMaster` prints can be found in the logs."""

import contextlib
import re

from conftest import Group, eventually
from stores.cluster import Cluster


def test_a_single_master_prints_the_cluster_id_that_its_worker_logs(tmp_path):
    with contextlib.closing(Cluster(tmp_path)) as cluster:
        (printed,) = re.findall(r"cluster-\w{32}", cluster.cli("formatMaster", f"-Dgoosefs.work.dir={tmp_path}"))
        cluster.start()
        eventually(lambda: printed in cluster.output())


def test_a_member_of_a_group_prints_the_group_id_that_it_logs(tmp_path):
    group = Group(tmp_path)
    try:
        output = group.run("formatMaster", settings=group.master(0) | {"goosefs.work.dir": tmp_path / "master0"})
        (printed,) = re.findall(r"group-\w{32}", output)
        assert not re.search(r"cluster-\w{32}", output)
        group.start_master(0)
        eventually(lambda: printed in (tmp_path / "master0.log").read_text())
    finally:
        group.stop()
