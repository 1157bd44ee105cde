"""The web UI in Chromium, against live clusters."""

import html
import http.server
import re
import threading

import pytest

from conftest import eventually
from freshness.support import INTERVAL, is_cached
from jobs.conftest import MUST_CACHE, start_job, stat
from web.support import PRIVATE_PAGES, PUBLIC_PAGES, address, login_link

pytestmark = pytest.mark.full

MARKUP = "<img src=x onerror=alert(1)>"
NAMES = [MARKUP, "\"'><script>alert(2)<script>", "a&amp;b?path=%2F#c+d", "two  spaces", "line\nbreak", "gpj.\u202eexe"]
# Returns where the browser has drawn a piece of an element's text.
LEFT_EDGE = """(element, text) => {
    const nodes = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
    while (nodes.nextNode()) {
        const start = nodes.currentNode.data.indexOf(text);
        if (start >= 0) {
            const range = document.createRange();
            range.setStart(nodes.currentNode, start);
            range.setEnd(nodes.currentNode, start + text.length);
            return range.getBoundingClientRect().left;
        }
    }
}"""


def test_every_page_has_an_empty_state_and_shows_live_data(admin, cluster, bucket, tmp_path):
    for section, words in [
        ("Jobs", "No jobs"),
        ("Sync points", "No sync points"),
        ("Masters", "Leader\nVersion"),
        ("Workers", f"127.0.0.1:{cluster.ports['worker']}"),
        ("Namespaces", f"s3://{bucket.name}"),
        ("Files", "data"),
        ("data/", "This directory is empty"),
    ]:
        admin.follow(section)
        assert words in admin.text()

    bucket.put("f", b"x" * 2**20)
    for _ in range(4):
        cluster.cli("fs", "cat", "/data/f")
    (tmp_path / "local").write_text("12345")
    cluster.cli("fs", "copyFromLocal", tmp_path / "local", "/data/cache-only", MUST_CACHE)
    later = [
        "-Dgoosefs.user.file.writetype.default=ASYNC_THROUGH",
        "-Dgoosefs.user.file.persistence.initial.wait.time=1h",
    ]
    cluster.cli("fs", "copyFromLocal", tmp_path / "local", "/data/later", *later)
    cluster.cli("fs", "startSync", "/data")

    admin.follow("Overview")
    admin.reload_until("3.00MB of 4.00MB read")
    admin.reload_until("Healthy")
    assert "75.0%" in admin.text() and "1 file, 5B" in admin.text() and "Capacity by tier" in admin.text()
    for period in ["15 min", "24 h", "7 d", "30 d"]:
        admin.follow(period)
        assert "75.0%" in admin.text() and admin.main.get_by_role("img").locator("svg").count() == 3

    admin.follow("Namespaces")
    assert "75.0%" in admin.row("/data")
    admin.follow("/data")
    assert "Not persisted" in admin.row("cache-only") and "To be persisted" in admin.row("later")
    admin.follow("f")
    assert f"127.0.0.1:{cluster.ports['worker']}" in admin.text() and "100%" in admin.text()
    admin.follow("Sync points")
    admin.reload_until("In sync")

    admin.follow("Settings")
    admin.page.get_by_label("Keys containing").fill("master.web")
    admin.press("Filter")
    assert admin.row("goosefs.master.web.port").split()[-2:] == [str(cluster.ports["web"]), "-D"]
    assert admin.row("goosefs.master.web.session.lifetime").split()[-2:] == ["12h", "default"]
    assert "goosefs.worker" not in admin.text()

    admin.follow("Refresh every 5 s")
    with admin.page.expect_navigation():
        pass
    admin.follow("Stop refreshing")
    assert "goosefs.master.web.port" in admin.text() and "goosefs.worker" not in admin.text()


def test_load_pin_free_and_cancel(admin, cluster, bucket, proxy):
    bucket.put_many({"hot/f": b"x" * 1000, "slow/f": b"x" * 1000})
    admin.open("/files", path="/data/hot")
    assert " 0%" in " ".join(admin.row("1000B").split())
    admin.press("Load")
    admin.reload_until("Completed")
    eventually(lambda: is_cached(cluster, "/data/hot/f"))

    admin.follow("/data/hot")
    assert "100%" in admin.row("1000B")
    admin.press("Pin")
    assert cluster.cli("fs", "pin") == "/data/hot\n"
    admin.follow("f")
    assert "Pinned by a parent" in admin.text()
    admin.follow("hot")
    admin.press("Unpin")
    assert cluster.cli("fs", "pin") == ""

    admin.page.get_by_text("Free…").click()
    admin.press("Free")
    admin.reload_until("Completed")
    eventually(lambda: not is_cached(cluster, "/data/hot/f"))

    with proxy.hold("GetObject", "slow/f") as held:
        job = start_job(cluster, "fs", "distributedLoad", "/data/slow")
        held.wait()
        admin.follow("Jobs")
        admin.press(f"Cancel job {job}")
        assert "Canceled" in admin.text() and stat(cluster, job)["status"] == "CANCELED"


def test_the_overview_withdraws_healthy_and_shows_a_stalled_store_without_a_reload(admin, proxy):
    admin.reload_until("Healthy")
    with proxy.hold():
        eventually(lambda: admin.page.reload() and "Healthy" not in admin.text(), 90)
        assert "Checking" in admin.text() and "checks passed" not in admin.text()
        admin.main.get_by_text("no successful response").wait_for()
        assert "Needs attention" in admin.text()


def test_loading_the_root_needs_a_confirmation(admin, cluster):
    admin.page.set_viewport_size({"width": 340, "height": 700})
    admin.open("/files")
    admin.main.get_by_text("Load…").click()
    assert admin.main.get_by_text("every namespace").bounding_box()["x"] >= 0
    assert cluster.run("job", "stat", 1).returncode == 1
    admin.press("Load")
    assert stat(cluster, 1)["type"] == "LOAD"


def test_a_double_click_starts_one_job_whose_page_refreshes_until_it_ends(admin, cluster, bucket, proxy):
    bucket.put("set/f", b"x")
    admin.open("/files", path="/data/set")
    with proxy.hold("GetObject"):
        # The button's position is known beforehand, because the page cannot be examined while it navigates.
        box = admin.page.get_by_role("button", name="Load", exact=True).bounding_box()
        admin.page.mouse.dblclick(box["x"] + 5, box["y"] + 5, delay=100)
        admin.main.get_by_role("button", name="Cancel job").wait_for()
        assert cluster.run("job", "stat", 2).returncode == 1
    admin.main.get_by_text("Completed").wait_for()
    assert admin.page.locator("meta[http-equiv=refresh]").count() == 0


def test_a_page_keeps_refreshing_after_a_change_of_period_or_filter(admin):
    for target, period in [("/activity", "10 s"), ("/", "24 h"), ("/namespaces", "7 d"), ("/settings", None)]:
        admin.open(target, live="true")
        admin.follow(period) if period else admin.press("Filter")
        assert "live=true" in admin.page.url, target
    with admin.page.expect_navigation():
        pass
    admin.follow("Stop refreshing")


def test_filter_and_refresh_work_in_a_directory_with_a_line_break_after_a_login(page, start_local):
    cluster = start_local()
    directory = cluster.store / "line\nbreak"
    directory.mkdir()
    for name in ["a1", "b1"]:
        (directory / name).write_text("x")
    deep_link = f"http://127.0.0.1:{cluster.ports['web']}" + address("/files", path="/line\nbreak")
    page.page.goto(deep_link)
    page.page.goto(login_link(cluster))
    assert page.page.url == deep_link

    page.page.get_by_label("Names starting with").fill("a")
    page.press("Filter")
    assert page.main.get_by_role("rowheader").all_inner_texts() == ["a1"]
    (directory / "a2").write_text("x")
    page.press("Refresh")
    assert page.main.get_by_role("rowheader").all_inner_texts() == ["a1", "a2"]


def test_pages_cover_a_directory_and_a_file_without_store_requests(page, start_cluster, bucket, proxy, tmp_path):
    names = [f"part-{number:03}" for number in range(230)]
    bucket.put_many(dict.fromkeys(names, b""))
    # This read policy would otherwise list the store for every page.
    cluster = start_cluster(flags=["--rPolicy", "4"])
    page.log_in(login_link(cluster))
    page.open("/files", path="/data")
    eventually(lambda: page.page.reload() and "may be missing" not in page.text())
    proxy.clear()

    shown = page.main.get_by_role("rowheader").all_inner_texts()
    for _ in range(2):
        page.follow("Next page")
        shown += page.main.get_by_role("rowheader").all_inner_texts()
    assert shown == names and "Next page" not in page.text()
    page.page.get_by_label("Names starting with").fill("part-22")
    page.press("Filter")
    assert page.main.get_by_role("rowheader").all_inner_texts() == names[220:]
    assert proxy.requests("ListObjects") == []

    (tmp_path / "local").write_bytes(b"x" * (120 << 16))
    cluster.cli("fs", "copyFromLocal", tmp_path / "local", "/blocks", "-Dgoosefs.user.block.size.bytes.default=64KB")
    page.open("/files", path="/blocks")
    page.follow("Next page")
    assert page.main.get_by_role("rowheader").all_inner_texts() == [str(index) for index in range(100, 120)]


def test_names_with_markup_stay_text(page, start_local):
    cluster = start_local()
    for name in NAMES:
        (cluster.store / name).mkdir()
        (cluster.store / name / name).write_text("x")
    page.log_in(login_link(cluster))

    for name in NAMES:
        shown = name.replace("\n", r"\n").replace("\u202e", r"\u{202e}")
        page.open("/files")
        for _ in ["directory", "file"]:
            with page.page.expect_navigation():
                page.main.get_by_role("rowheader").get_by_text(shown, exact=True).click()
        assert page.main.get_by_role("heading", level=1).inner_text() == f"Files / {shown} / {shown}"
        page.press("Pin")
        assert cluster.cli("fs", "pin") == f"/{name}/{name}\n"
        page.press("Unpin")
        page.press("Load")
        assert f"/{shown}/{shown}" in page.text() and page.main.locator("img, script").count() == 0

    for target, parameters in [("/jobs", {}), ("/files", {"path": f"/absent{MARKUP}"}), ("/files", {"filter": MARKUP})]:
        page.open(target, **parameters)
        assert MARKUP in page.text() and page.main.locator("img, script").count() == 0


def test_store_errors_stay_text(page, start_cluster, bucket, proxy):
    bucket.put_many({"synced/f": b"x", "unlisted/f": b"x"})
    cluster = start_cluster({INTERVAL: "500ms"})
    cluster.cli("fs", "ls", "/data")
    cluster.cli("fs", "startSync", "/data/synced")
    cluster.cli("fs", "ls", "/data/synced")
    error = f"<Error><Code>AccessDenied</Code><Message>{html.escape(MARKUP)}</Message></Error>"
    proxy.respond(("ListObjects", "GetObject"), status=403, body=error.encode())
    job = start_job(cluster, "fs", "distributedLoad", "/data/synced/f")
    page.log_in(login_link(cluster))

    for target, parameters in [("/", {}), ("/sync-points", {}), ("/files", {"path": "/data/unlisted"})]:
        page.open(target, **parameters)
        page.reload_until(MARKUP)
        assert page.main.locator("img").count() == 0
    page.open("/jobs", job=job)
    page.reload_until(MARKUP)
    assert page.main.locator("img").count() == 0


def test_a_lost_worker_a_standby_and_a_failover(page, fleet):
    page.log_in(login_link(fleet))
    page.reload_until("Healthy")
    lost = next(iter(fleet.workers))
    fleet.kill_worker(lost)
    page.reload_until(f"Lost workers: {lost}")
    assert "Degraded" in page.text() and "1 lost" in page.text()
    page.follow("Workers")
    assert "Lost" in page.row(lost) and all("Active" in page.row(worker) for worker in fleet.workers)

    origins = [f"http://127.0.0.1:{ports['web']}" for ports in fleet.ports]
    leader = fleet.leader()
    standby = (leader + 1) % 3
    page.page.goto(f"{origins[standby]}/files?path=/data")
    assert "This master is a standby" in page.text()
    page.follow("Open the leader")
    assert page.page.url == f"{origins[leader]}/files?path=/data" and "This directory is empty" in page.text()

    fleet.kill(leader)
    page.page.goto(f"{origins[fleet.leader()]}/masters")
    page.reload_until("Unavailable")
    assert "Unavailable" in page.row(f"127.0.0.1:{fleet.ports[leader]['journal']}")
    page.follow("Files")
    assert "data" in page.row("directory"), "the session survives the failover"


def test_login_and_an_action_work_by_keyboard(page, cluster):
    def activate(name):
        """Tabs to the control with this text, checks that the focus is visible, and presses Enter."""
        for _ in range(40):
            page.page.keyboard.press("Tab")
            focused = page.page.locator(":focus")
            if focused.count() and focused.inner_text() == name:
                assert focused.evaluate("it => getComputedStyle(it).outlineStyle") == "solid"
                return page.page.keyboard.press("Enter")
        pytest.fail(f"Tab does not reach {name!r}")

    def navigate(name):
        with page.page.expect_navigation():
            activate(name)

    page.page.goto(f"http://127.0.0.1:{cluster.ports['web']}/files")
    activate("Skip to content")
    page.page.keyboard.press("Tab")
    page.page.keyboard.insert_text(login_link(cluster))
    navigate("Log in")
    assert "token" not in page.page.url
    for name in ["Files", "data", "Pin", "Unpin"]:
        navigate(name)
    activate("Free…")
    navigate("Free")
    assert stat(cluster, 1)["type"] == "FREE"
    navigate("Log out")
    navigate("Files")
    assert "Log in to continue" in page.text()


def test_pages_fit_a_narrow_screen_and_follow_the_colour_scheme(admin, bucket):
    bucket.put("n" * 200, b"x")
    admin.page.set_viewport_size({"width": 340, "height": 700})
    for scheme in ["light", "dark"]:
        admin.page.emulate_media(color_scheme=scheme)
        for target in [*PUBLIC_PAGES, *PRIVATE_PAGES, "/login", "/files?path=/data", f"/files?path=/data/{'n' * 200}"]:
            admin.page.goto(admin.origin + target)
            assert admin.page.evaluate("document.documentElement.scrollWidth") <= 340, target
            style = admin.page.evaluate(
                "(({color, backgroundColor}) => [color, backgroundColor])(getComputedStyle(document.body))"
            )
            text, background = (sum(map(int, re.findall(r"\d+", colour))) / 3 for colour in style)
            assert (text - background if scheme == "dark" else background - text) > 150, target


def test_a_form_on_another_origin_changes_nothing(admin, cluster):
    form = f'<form method="post" action="{admin.origin}/actions/pin?path=/data"><button>Send</button></form>'

    class OtherSite(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(form.encode())

    # Another port of the same host receives no SameSite protection, so only the form token stops this request.
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), OtherSite) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        admin.page.goto(f"http://127.0.0.1:{server.server_port}/")
        server.shutdown()
    admin.press("Send")
    assert "did not come from a page of this session" in admin.text()
    assert cluster.cli("fs", "pin") == ""


def test_the_workers_page_shows_the_zone(page, start_local):
    cluster = start_local({"goosefs.zone": "west-1"})
    page.log_in(login_link(cluster))
    page.follow("Workers")
    assert "Zone west-1" in page.row(cluster.worker_address)


@pytest.mark.parametrize("price", ["0.02", "900000000"])
def test_long_labels_of_the_savings_chart_stay_inside_it(page, start_cluster, bucket, price):
    cluster = start_cluster({"goosefs.master.savings.price.traffic": price, "goosefs.master.savings.price.cache": 0})
    bucket.put("f", b"x" * 2**20)
    cluster.cli("fs", "cat", *["/data/f"] * 4)
    page.log_in(login_link(cluster))
    page.reload_until("3.00MB of 4.00MB read")
    chart = page.main.locator("figure").filter(has_text="Estimated savings").locator("svg")
    labels = chart.locator("text[text-anchor=end]").all()
    assert max(len(label.text_content().strip()) for label in labels) >= 7
    for width in [1280, 340]:
        page.page.set_viewport_size({"width": width, "height": 800})
        assert min(label.bounding_box()["x"] for label in labels) > chart.bounding_box()["x"], width


def test_right_to_left_names_keep_their_order_in_a_path(page, start_local):
    def left_edges(element):
        return [element.evaluate(LEFT_EDGE, name) for name in names]

    names = ["\u05d0\u05d1", "\u0633\u0644", "2024"]
    cluster = start_local()
    cluster.store.joinpath(*names).mkdir(parents=True)
    path = "/" + "/".join(names)
    page.log_in(login_link(cluster))
    page.open("/files", path=path)
    in_heading = left_edges(page.main.get_by_role("heading", level=1))
    page.press("Load")
    in_job = left_edges(page.main.get_by_role("link", name=path))
    assert in_heading == sorted(in_heading) and in_job == sorted(in_job)
