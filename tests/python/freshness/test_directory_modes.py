"""A directory's mode in a local store decides who reaches the files below it."""


def test_a_lookup_follows_the_mode_of_an_ancestor(start_local, tmp_path):
    directory = tmp_path / "store/d"
    directory.mkdir(parents=True)
    (directory / "f").write_text("x")
    cluster = start_local()
    cluster.cli("ns", "create", "--freshness", "strict", "data", f"file://{directory.parent}")
    for mode, expected in [(0o755, "x"), (0o700, ""), (0o755, "x")]:
        directory.chmod(mode)
        done = cluster.run("fs", "cat", "/data/d/f", "-Dgoosefs.security.login.username=nobody")
        assert done.stdout == expected, (oct(mode), done.stderr)
