"""The site that `./x docs` builds, in Chromium."""

import functools
import http.server
import shutil
import subprocess
import threading

import pytest

from prerequisites import X
from web.conftest import browser, page  # noqa: F401

pytestmark = pytest.mark.full


def build(checkout, out):
    return subprocess.run([checkout / "x", "docs", "--out", out], capture_output=True, text=True, timeout=900)


@pytest.fixture(scope="module")
def origin(tmp_path_factory):
    out = tmp_path_factory.mktemp("site")
    done = build(X.parent, out)
    assert done.returncode == 0, done.stderr
    assert done.stdout == f"{out}/index.html\n"
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=out)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture
def site(page, origin):  # noqa: F811
    """The start page. The fixture `page` fails the test if the site contacts another host."""
    page.page.goto(origin)
    return page.page


@pytest.fixture
def checkout(tmp_path):
    """The smallest checkout that has a site."""
    root = tmp_path / "checkout"
    for path in [
        "x",
        ".python-version",
        "tools/prerequisites.sh",
        "mkdocs.yml",
        "tests/python/manual/hooks.py",
        "tests/python/requirements/mkdocs.txt",
    ]:
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(X.parent / path, root / path)
    for path, text in {
        "README.md": "## Documentation\n| Look up | [A](docs/reference/README.md) |\n"
        "| Contribute | [B](design/README.md) |\n",
        "docs/reference/README.md": "# Reference\n",
        "design/README.md": "# Design notes\n",
    }.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return root


def follow(site, name):
    with site.expect_navigation():
        site.locator("article").get_by_role("link", name=name, exact=True).first.click()


@pytest.mark.parametrize(
    ("query", "target", "text"),
    [
        ("asynchronous checkpoints", "docs/use/training.html", "ASYNC_THROUGH"),
        ("goosefs.fuse.spool.quota", "docs/reference/settings.html", "goosefs.fuse.spool.quota"),
        ("--cache-size", "docs/start/mount.html", "--cache-size"),
        ("mixed versions", "SEMANTICS.html", "TREE-9"),
    ],
)
def test_search_leads_to_the_page(site, query, target, text):
    site.get_by_role("textbox", name="Search").press_sequentially(query)
    with site.expect_navigation():
        site.locator(f".md-search-result a[href*='{target}']").first.click()
    assert target in site.url
    assert text in site.locator("article").inner_text()


def test_the_start_page_has_its_chart_and_links_that_leave_docs(site, origin):
    assert site.locator("article img").first.evaluate("image => image.naturalWidth") > 0
    for name, text in [("Guarantees", "TREE-9"), ("Design notes", "Eviction"), ("Apache-2.0", "Apache License")]:
        site.goto(origin)
        follow(site, name)
        assert text in site.locator("body").inner_text()


def test_a_numbered_step_keeps_its_code_block(site):
    follow(site, "Tables")
    steps = site.locator("article ol").first.locator("> li")
    assert "goosefs table attachdb" in steps.nth(1).locator("pre").inner_text()
    assert "--follow" in steps.last.inner_text()


@pytest.mark.parametrize("link", ["gone.md", "../README.md#gone", "../gone.rs"])
def test_a_broken_link_fails_the_build(checkout, tmp_path, link):
    (checkout / "docs/page.md").write_text(f"# Page\n[text]({link})\n")
    done = build(checkout, tmp_path / "site")
    assert done.returncode != 0
    assert link in done.stderr


def test_a_directory_with_other_files_is_not_replaced(checkout, tmp_path):
    out = tmp_path / "site"
    (checkout / "docs/page.md").write_text("# Page\n")
    assert [build(checkout, out).returncode for _ in range(2)] == [0, 0]
    done = build(checkout, tmp_path)
    assert done.returncode != 0
    assert "is not empty" in done.stderr
    assert (out / "docs/page.html").exists()
