"""Programs that end or are interrupted in the middle of their work."""

import atexit
import os
import signal
import sys
import threading

import fsspec

open_files = []


def leave_files_open(url):
    fs, root = fsspec.url_to_fs(url)
    for name, mode, data in [("binary", "wb", bytes(2 << 20)), ("text", "w", "text"), ("registered", "wb", b"data")]:
        open_files.append(fs.open(f"{root}/{name}", mode))
        open_files[-1].write(data)
    atexit.register(open_files[-1].close)
    atexit.register(fs.write_text, f"{root}/report", "complete")

    def keep_listing():
        while True:
            fs.ls(root)

    threading.Thread(target=keep_listing, daemon=True).start()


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
