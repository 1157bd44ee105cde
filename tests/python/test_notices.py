"""The copyright lines that `packaging/notices.py` gives to crates without a licence file."""

import runpy
from pathlib import Path

import pytest

SCRIPT = runpy.run_path(str(Path(__file__).parents[2] / "packaging/notices.py"))
STANDARD_TEXT = "MIT License\n\nCopyright (c) <year> <copyright holders>\n\nPermission is hereby granted"


def notices_of(directory, files, authors):
    for name, text in {**files, "../standard/MIT.txt": STANDARD_TEXT}.items():
        path = (directory / "crate" / name).resolve()
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    package = {
        "name": "example",
        "version": "1.0.0",
        "manifest_path": directory / "crate/Cargo.toml",
        "repository": None,
        "authors": authors,
        "license": "MIT",
    }
    return SCRIPT["render"]([SCRIPT["crate"](package, ["MIT"], directory / "standard")])


@pytest.mark.parametrize(
    ("files", "authors", "expected"),
    [
        ({"src/lib.rs": "// Copyright 2019 Ann\n// The above copyright notice\n"}, ["Bo"], "Copyright 2019 Ann"),
        ({"src/lib.rs": "", "README.md": "Copyright © 2017 Ann\n"}, [], "Copyright © 2017 Ann"),
        ({"src/lib.rs": "", "LICENSE": "../LICENSE"}, ["Ann", "Bo"], "Copyright (c) Ann, Bo"),
        ({"src/main.rs": ""}, [], "Copyright (c) the authors of example"),
    ],
)
def test_a_crate_without_a_licence_text_gets_a_copyright_line(tmp_path, files, authors, expected):
    notices = notices_of(tmp_path, files, authors)
    assert [line.strip() for line in notices.splitlines() if "Copyright" in line] == [expected]
    assert "Permission is hereby granted" in notices


def test_a_crate_with_a_licence_text_keeps_only_its_own_copyright(tmp_path):
    notices = notices_of(tmp_path, {"LICENSE": "Copyright 2020 Ann\n" + "Terms. " * 100}, ["Bo"])
    assert [line for line in notices.splitlines() if "Copyright" in line] == ["Copyright 2020 Ann"]
