"""deltalake and pyiceberg write tables, and judge which files a filter selects."""

import contextlib
import datetime
import decimal
import functools
import json
import os
import random
import urllib.parse
from pathlib import Path

import pyarrow
import pyarrow.parquet
import pytest

import extras
from conftest import eventually
from warehouse.support import cached_partitions, partition_names, rules

pytestmark = pytest.mark.full

START = datetime.datetime(2026, 12, 30)
OPERATORS = ["=", "<", "<=", ">", ">="]
SCHEMA = pyarrow.schema(
    {
        "ts": pyarrow.timestamp("us"),
        "d": pyarrow.date32(),
        "n": pyarrow.int64(),
        "price": pyarrow.decimal128(9, 2),
        "k": pyarrow.string(),
        "padding": pyarrow.binary(),
    }
)
TRANSFORMS = {
    "ts": ["year", "month", "day", "hour", "identity"],
    "d": ["year", "month", "day", "identity"],
    "n": ["truncate[4]", "truncate[10]", "identity"],
    "price": ["truncate[50]", "identity"],
    "k": ["identity"],
}


@pytest.fixture
def cli(module_cluster, tmp_path):
    module_cluster.cli("ns", "create", "lake", tmp_path)
    yield module_cluster.cli
    module_cluster.cli("ns", "delete", "--force", "lake")


@pytest.fixture
def catalog(tmp_path):
    extras.install("pyiceberg")
    from pyiceberg.catalog.sql import SqlCatalog

    with contextlib.closing(SqlCatalog("test", uri="sqlite:///:memory:", warehouse=tmp_path.as_uri())) as catalog:
        catalog.create_namespace("db")
        yield catalog


def random_row(rng):
    """The padding gives the files different sizes, by which they are told apart."""
    return {
        "ts": START + datetime.timedelta(days=rng.randrange(4), minutes=30 * rng.randrange(-2, 3)),
        "d": START.date() + datetime.timedelta(days=rng.randrange(4)),
        "n": rng.randrange(-12, 13),
        "price": decimal.Decimal(25 * rng.randrange(36, 44)).scaleb(-2),
        "k": rng.choice(["1", "01", "9", "10", "a b", "x/y", "tmp", "2026-12-01", "é"]),
        "padding": rng.randbytes(rng.randrange(5000)),
    }


def random_rows(rng):
    rows = [random_row(rng) for _ in range(10)]
    return pyarrow.Table.from_pylist([*rows, random_row(rng) | {rng.choice(list(TRANSFORMS)): None}], SCHEMA)


def random_filters(rng, columns, operators):
    """Returns alternatives, each of which has conditions on different columns."""

    def alternative():
        return [(name, rng.choice(operators), random_row(rng)[name]) for name in rng.sample(columns, rng.randint(1, 2))]

    return [alternative() for _ in range(rng.randint(1, 2))]


def as_sql(conditions):
    def condition(name, operator, value):
        return f"{name} {operator} '{value.isoformat() if isinstance(value, datetime.date) else value}'"

    return " AND ".join(condition(*it) for it in conditions)


def assert_selects(cli, table, filters, sizes):
    def condition(name, operator, value):
        return f"{name}{operator}'{urllib.parse.quote(str(value), safe=' :')}'"

    flags = ["--partition=" + "/".join(condition(*it) for it in conditions) for conditions in filters]
    found = json.loads(cli("table", "stat", table, *flags, "--json"))["partitions"]
    assert (sum(it["files"] for it in found), sum(it["bytes"] for it in found)) == (len(sizes), sum(sizes)), flags


def repartition(table, **transforms):
    with table.update_spec() as update:
        for field in table.spec().fields:
            update.remove_field(field.name)
    with table.update_spec() as update:
        for column, transform in transforms.items():
            update.add_field(column, transform)


def append_hours(table, hours):
    table.append(pyarrow.Table.from_pylist([{"ts": START + datetime.timedelta(hours=it)} for it in hours], SCHEMA))


def local(uri):
    return Path(uri.removeprefix("file://"))


@pytest.mark.parametrize("seed", range(3))
def test_random_filters_select_the_files_that_pyiceberg_plans(cli, catalog, seed):
    rng = random.Random(seed)
    # With statistics, pyiceberg would also skip files within a partition.
    table = catalog.create_table("db.t", SCHEMA, properties={"write.metadata.metrics.default": "none"})
    sources = set()
    for _ in range(5):
        transforms = {name: rng.choice(TRANSFORMS[name]) for name in rng.sample(list(TRANSFORMS), 3)}
        sources.update(transforms)
        repartition(table, **transforms)
        table.append(random_rows(rng))
        for _ in range(10):
            filters = random_filters(rng, sorted(sources), OPERATORS)
            # pyiceberg fails on a null partition that satisfies only one side of an OR.
            planned = {task.file for conditions in filters for task in table.scan(as_sql(conditions)).plan_files()}
            assert_selects(cli, table.location(), filters, [file.file_size_in_bytes for file in planned])


@pytest.mark.parametrize("seed", range(3))
def test_random_filters_select_the_files_that_deltalake_plans(cli, tmp_path, seed):
    extras.install("deltalake")
    import deltalake

    rng = random.Random(seed)
    path = tmp_path / "t"
    columns = rng.sample(list(TRANSFORMS), 4)
    for step, mode in enumerate(["append", "append", "overwrite", "append"]):
        deltalake.write_deltalake(path, random_rows(rng), mode=mode, partition_by=columns)
        table = deltalake.DeltaTable(path)
        if step == seed:
            table.create_checkpoint()
            (checkpoint,) = path.glob("_delta_log/*.parquet")
            pyarrow.parquet.write_table(pyarrow.parquet.read_table(checkpoint), checkpoint, compression="lz4")
            table = deltalake.DeltaTable(path)
        for _ in range(12):
            filters = random_filters(rng, columns, [*OPERATORS, "!="])
            texts = [[(name, operator, str(value)) for name, operator, value in it] for it in filters]
            planned = {file for conditions in texts for file in table.file_uris(file_pruning_predicate=conditions)}
            assert_selects(cli, "/lake/t", filters, [os.path.getsize(file) for file in planned])


def test_daily_and_hourly_partitions_are_compared_by_their_source(cli, catalog):
    table = catalog.create_table("db.t", SCHEMA)
    names = functools.partial(partition_names, cli, table.location())
    repartition(table, ts="day")
    append_hours(table, range(-480, 0, 24))
    repartition(table, ts="hour")
    append_hours(table, [5, 6])
    hours = ["ts_hour=2026-12-30-05", "ts_hour=2026-12-30-06"]
    assert names("-p", "ts_hour>=2026-12-30-00") == names("--latest", "1", "--by", "ts_day") == hours
    assert names("--latest", "3") == ["ts_day=2026-12-29", *hours]

    append_hours(table, [-2])
    assert names("--latest", "3") == ["ts_day=2026-12-29", "ts_hour=2026-12-29-22", *hours]
    table.update_schema().rename_column("ts", "moment").commit()
    assert names("-p", "moment>=2026-12-30T14:00+08:00") == hours[1:]


def test_string_prefixes_and_buckets_are_selected(cli, catalog):
    table = catalog.create_table("db.t", SCHEMA)
    repartition(table, k="truncate[2]", n="bucket[16]")
    table.append(pyarrow.Table.from_pylist([{"k": k, "n": 34} for k in ["", "a", "abc", "b"]], SCHEMA))
    names = partition_names(cli, table.location())
    assert len(names) == 4 and partition_names(cli, table.location(), "-p", "k>abb") == names[2:]
    assert [partition_names(cli, table.location(), "-p", name) for name in names] == [[name] for name in names]


def test_a_first_version_table_with_bzip2_and_a_chinese_column_is_loaded(cli, catalog):
    rows = pyarrow.table({"日期": ["a"]})
    properties = {"format-version": "1", "write.avro.compression-codec": "bzip2"}
    table = catalog.create_table("db.t", rows.schema, properties=properties)
    repartition(table, **{"日期": "identity"})
    table.append(rows)
    file = local(table.metadata_location)
    metadata = json.loads(file.read_text())
    (snapshot,) = metadata["snapshots"]
    snapshot["manifests"] = [it.manifest_path for it in table.current_snapshot().manifests(table.io)]
    statistics = local(snapshot.pop("manifest-list")).rename(file.with_name("statistics"))
    metadata["partition-statistics"] = [{"snapshot-id": snapshot["snapshot-id"], "statistics-path": str(statistics)}]
    file.write_text(json.dumps(metadata))

    cli("table", "load", table.location())
    eventually(lambda: cached_partitions(cli, table.location()) == ["日期=a"])
    assert json.loads(cli("table", "stat", table.location(), "--json"))["metadata"]["files"] == 3


def test_a_first_version_table_needs_no_list_of_specs(cli, catalog):
    table = catalog.create_table("db.t", SCHEMA, properties={"format-version": "1"})
    append_hours(table, [0])
    file = local(table.metadata_location)
    optional = ["partition-specs", "default-spec-id", "schemas", "current-schema-id"]
    file.write_text(json.dumps({key: it for key, it in json.loads(file.read_text()).items() if key not in optional}))
    assert partition_names(cli, table.location()) == [""]


def test_a_recreated_table_does_not_have_the_dropped_ones_files(cli, catalog):
    for hours in [[1, 2, 3], [4]]:
        table = catalog.create_table("db.t", SCHEMA)
        repartition(table, ts="hour")
        for hour in hours:
            append_hours(table, [hour])
        catalog.drop_table("db.t")
    assert partition_names(cli, table.location()) == ["ts_hour=2026-12-30-04"]
    for file in local(table.metadata_location).parent.glob("*.json"):
        os.utime(file, (1, 1))
    assert partition_names(cli, table.location()) == ["ts_hour=2026-12-30-04"]


def test_a_rule_decodes_only_the_new_manifests(cli, catalog):
    table = catalog.create_table("db.t", SCHEMA)
    repartition(table, ts="hour")
    append_hours(table, [1])
    cli("table", "load", table.location(), "--follow", "--interval", "1s")
    eventually(lambda: rules(cli)[0]["state"] == "FOLLOWING")
    first_job = rules(cli)[0]["job"]
    (manifest,) = table.current_snapshot().manifests(table.io)
    local(manifest.manifest_path).write_bytes(b"not read again")
    append_hours(table, [2])
    eventually(lambda: rules(cli)[0]["job"] != first_job)
    cli("table", "unfollow", table.location())
