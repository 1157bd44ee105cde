"""Programs that use data frame libraries, without importing goosefs_io."""

import fsspec
import pandas
import pyarrow
import pyarrow.dataset
import pyarrow.parquet

ROWS = 3000
FRAME = pandas.DataFrame({"number": range(ROWS), "part": ["a", "b", "c"] * (ROWS // 3)})


def with_pandas(url):
    for name, write, read in [
        ("table.parquet", FRAME.to_parquet, pandas.read_parquet),
        ("table.feather", FRAME.to_feather, pandas.read_feather),
        ("table.json", FRAME.to_json, pandas.read_json),
        ("table.pickle.zip", FRAME.to_pickle, pandas.read_pickle),
        ("table.csv.gz", lambda path: FRAME.to_csv(path, index=False), pandas.read_csv),
    ]:
        write(f"{url}/{name}")
        assert read(f"{url}/{name}").equals(FRAME), name
    FRAME.to_parquet(f"{url}/parts", partition_cols=["part"])
    selected = pandas.read_parquet(f"{url}/parts", filters=[("part", "=", "b")])
    assert sorted(selected.number) == list(range(1, ROWS, 3))


def with_pyarrow(url):
    fs, root = fsspec.url_to_fs(url)
    table = pyarrow.table(FRAME.to_dict("list"))
    options = {"filesystem": fs, "format": "parquet", "partitioning": ["part"]}
    for _ in range(2):
        pyarrow.dataset.write_dataset(table, f"{root}/parts", existing_data_behavior="delete_matching", **options)
    assert pyarrow.dataset.dataset(f"{root}/parts", **options).to_table().sort_by("number") == table
    pyarrow.parquet.write_table(table, f"{root}/one", filesystem=fs, row_group_size=100)
    assert pyarrow.parquet.read_table(f"{root}/one", filesystem=fs) == table


def with_duckdb(url):
    import duckdb

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    database.register_filesystem(fsspec.filesystem("gfs"))
    for name in ["a.parquet", "a.parquet", "b.parquet", "c.csv"]:
        database.sql(f"COPY (SELECT range AS number FROM range({ROWS})) TO '{url}/{name}'")
    assert database.sql(f"SELECT sum(number) FROM '{url}/*.parquet'").fetchall() == [(2 * sum(range(ROWS)),)]
    assert database.sql(f"SELECT count(*) FROM '{url}/c.csv'").fetchall() == [(ROWS,)]
    for count in [3, 2]:
        rows = f"SELECT range AS part, 1 AS number FROM range({count})"
        database.sql(f"COPY ({rows}) TO '{url}/parts' (FORMAT parquet, PARTITION_BY part)")
        assert database.sql(f"SELECT count(*) FROM '{url}/parts/*/*.parquet'").fetchall() == [(count,)]
        fsspec.filesystem("gfs").rm(f"{url}/parts", recursive=True)


def with_datasets(url):
    import datasets
    from torch.utils.data import DataLoader

    for part, rows in FRAME.groupby("part"):
        rows.to_parquet(f"{url}/{part}.parquet", index=False)
    files = datasets.load_dataset_builder("parquet", data_files=f"{url}/*.parquet").config.data_files["train"]
    assert list(files) == [f"{url}/{part}.parquet" for part in "abc"]
    # In offline mode, load_dataset can only stream.
    stream = datasets.load_dataset("parquet", data_files=f"{url}/*.parquet", split="train", streaming=True)
    loader = DataLoader(stream, batch_size=500, num_workers=2, multiprocessing_context="fork")
    assert sorted(number for batch in loader for number in batch["number"].tolist()) == list(range(ROWS))
    loaded = datasets.Dataset.from_list(list(stream))
    loaded.save_to_disk(f"{url}/saved")
    assert datasets.load_from_disk(f"{url}/saved").to_dict() == loaded.to_dict()
