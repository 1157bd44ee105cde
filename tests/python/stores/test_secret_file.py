"""`--secret-file` keeps a store's credentials off the command line."""

from stores.s3 import ACCESS_KEY, SECRET_KEY

KEYS = {"s3a.accessKeyId": ACCESS_KEY, "s3a.secretKey": SECRET_KEY}
LINES = "# the lake's keys\n\n" + "".join(f"{key} = {value}\r\n" for key, value in KEYS.items())


def test_credentials_come_from_a_file_a_directory_or_standard_input(start_local, bucket, tmp_path):
    cluster, endpoint = start_local(), f"--attribute=goosefs.underfs.s3.endpoint={bucket.server.endpoint}"
    (tmp_path / "file").write_text(LINES)
    (tmp_path / "directory/..data").mkdir(parents=True)
    for key, value in KEYS.items():
        (tmp_path / "directory" / key).write_text(f"{value}\n")

    for name, source in [("a", tmp_path / "file"), ("b", tmp_path / "directory"), ("c", "-")]:
        for verb, *uri in [("create", f"s3://{bucket.name}/{name}"), ("update",)]:
            bucket.put(f"{name}/{verb}", b"data")
            cluster.cli("ns", verb, name, *uri, endpoint, "--secret-file", source, input=LINES)
            assert "s3a.secretKey=******" in cluster.cli("ns", "stat", name)
            assert cluster.cli("fs", "cat", f"/{name}/{verb}") == "data"

    for source, text, cause in [
        ("-", f"a=b\n{SECRET_KEY}", "line 2: expected key=value"),
        ("-", "", "no credentials"),
        (tmp_path / "missing", "", "No such file"),
        ("/dev/zero", "", "larger than the limit"),
    ]:
        done = cluster.run("ns", "update", "a", endpoint, "--secret-file", source, input=text)
        assert done.returncode == 2 and cause in done.stderr and SECRET_KEY not in done.stderr
