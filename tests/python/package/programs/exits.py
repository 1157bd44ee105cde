"""Programs that end or are interrupted in the middle of their work."""

import atexit
import gzip
import os
import signal
import sys
import threading

import fsspec

open_files = []


def leave_files_open(url, ending):
    atexit.register(lambda: open_files[1].write(" and more"))
    fs, root = fsspec.url_to_fs(url)
    for name, mode, data in [("binary", "wb", bytes(2 << 20)), ("text", "w", "text"), ("registered", "wb", b"data")]:
        open_files.append(fs.open(f"{root}/{name}", mode))
        open_files[-1].write(data)
    atexit.register(open_files[-1].close)
    open_files.append(gzip.open(fs.open(f"{root}/compressed", "wb"), "wt"))
    open_files[-1].write("text")
    open_files.append(fs.open(f"{root}/log", "a"))
    print("flushed", file=open_files[-1], flush=True)
    atexit.register(fs.write_text, f"{root}/report", "complete")

    started = threading.Event()

    def keep_listing():
        with fs.open(f"{root}/unfinished", "wb"):
            started.set()
            while True:
                fs.ls(root)

    threading.Thread(target=keep_listing, daemon=True).start()
    started.wait()
    assert ending == "success"


def interrupt(url, call):
    """Makes a call that blocks. Another thread sends SIGINT when the input ends, for which it needs the GIL."""
    fs, path = fsspec.url_to_fs(f"{url}/slow")
    calls = {"read": lambda: fs.cat(path), "batch": lambda: fs.cat([path]), "write": lambda: fs.pipe(path, b"new")}

    def press_ctrl_c():
        sys.stdin.read()
        os.kill(os.getpid(), signal.SIGINT)

    # A background job inherits an ignored SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=press_ctrl_c).start()
    try:
        calls[call]()
    except KeyboardInterrupt as error:
        assert error.__context__ is None, "the call had already failed"
        assert fs.isdir("/")
        print("interrupted")
