"""Tables whose locations spell a bucket differently from its namespace."""

from clouds.vendors import Oss
from warehouse.support import DeltaLog, partition_names


def test_a_table_may_name_the_endpoint_of_its_bucket(cluster):
    with Oss() as store:
        DeltaLog(lambda path, data: store.put(f"t/{path}", data)).commit("1/a")
        cluster.cli(*store.create_arguments("data"))
        assert partition_names(cluster.cli, "oss://bucket.oss.test/t") == ["day=1"]
        assert "outside every namespace" in cluster.run("table", "ls", "oss://bucket.other.test/t").stderr
