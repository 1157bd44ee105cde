"""Programs that fork. They find the file system through its entry point."""

import errno
import gc
import multiprocessing
import os
import random
import sys
import threading
from unittest import mock

import fsspec


def in_child(work, *arguments):
    child = multiprocessing.get_context("fork").Process(target=work, args=arguments)
    child.start()
    child.join()
    assert child.exitcode == 0


def print_owners(url):
    fs, root = fsspec.url_to_fs(url)
    fs.pipe(f"{root}/parent", b"parent")
    in_child(fs.copy, f"{root}/parent", f"{root}/child")
    assert fs.cat(f"{root}/child") == b"parent"
    print(*(entry["owner"] for entry in fs.ls(root, detail=True)))


def await_new_owner(url):
    """A parent and its child each print their user, and print it again when it has changed."""
    fs, root = fsspec.url_to_fs(url)

    def owner():
        path = f"{root}/{os.urandom(8).hex()}"
        fs.mkdir(path)
        return fs.info(path)["owner"]

    def report():
        first = owner()
        os.write(1, f"{first}\n".encode())
        while (latest := owner()) == first:
            pass
        os.write(1, f"{latest}\n".encode())

    owner()
    child = multiprocessing.get_context("fork").Process(target=report)
    child.start()
    report()
    child.join()


def while_threads_read(url):
    fs, root = fsspec.url_to_fs(url)
    content = random.randbytes(2 << 20)
    fs.pipe(f"{root}/file", content)
    files = [fs.open(f"{root}/file") for _ in range(2)]
    started = threading.Barrier(len(files) + 1)
    done = threading.Event()
    errors = []
    threading.excepthook = errors.append

    def check(file):
        file.seek(0)
        assert b"".join(iter(lambda: file.read(200_000), b"")) == content
        buffer = bytearray(len(content))
        file.seek(0)
        file.readinto(buffer)
        assert buffer == content
        assert fs.cat_file(f"{root}/file", -9) == content[-9:]

    def keep_reading(file):
        started.wait()
        while not done.is_set():
            check(file)
        check(file)

    def child(number):
        for file in files:
            with file:
                check(file)
        fs.write_text(f"{root}/children/{number}", str(number))

    threads = [threading.Thread(target=keep_reading, args=[file], daemon=True) for file in files]
    for thread in threads:
        thread.start()
    started.wait()
    for number in range(4):
        in_child(child, number)
    done.set()
    for thread in threads:
        thread.join()
    assert not errors, errors


def while_writing(url):
    fs, root = fsspec.url_to_fs(url, settings={"goosefs.user.file.spool.stream.limit": "1MB"})

    def try_to_write():
        for call in [lambda: file.write(b"child"), file.commit]:
            try:
                call()
            except OSError as error:
                assert error.errno == errno.EBADF
            else:
                raise AssertionError("the child used its parent's file")
        file.close()
        gc.collect()

    # The file outgrows its copy in the spool, so the parent could not recover from a broken stream.
    with fs.open(f"{root}/file", "wb") as file:
        file.write(b"a" * (5 << 20))
        in_child(try_to_write)
        in_child(file.discard)
        if os.fork() == 0:
            # This child leaves the block normally, and runs all finalisers.
            return
        assert os.wait()[1] == 0
        assert fs.ls(root) == []
        file.write(b"b")


def after_parents_exit(url, copy):
    if copy == "file":
        mock.patch("goosefs_io._process._memory_file", side_effect=PermissionError).start()
    fs, root = fsspec.url_to_fs(url)
    fs.pipe(f"{root}/file", b"old")
    file = fs.open(f"{root}/file")
    assert file.read() == b"old"
    fs.pipe(f"{root}/file", b"new")
    for _ in range(2):
        read_end, write_end = os.pipe()
        if os.fork():
            sys.exit()
        os.close(write_end)
        # The pipe ends when the parent has exited.
        os.read(read_end, 1)
        os.close(read_end)
        file.seek(0)
        versions = [file.read().decode(), fs.read_text(f"{root}/file")]
    print(*versions)
