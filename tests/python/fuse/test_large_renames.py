"""A directory rename reaches more nodes than one batch of the node table holds."""

import contextlib
import os


def test_all_open_directories_follow_a_rename(start_scratch):
    root = start_scratch().path
    names = [str(number) for number in range(300)]
    with contextlib.ExitStack() as stack:
        descriptors = []
        for name in names:
            (root / "old" / name).mkdir(parents=True)
            descriptors.append(os.open(root / "old" / name, os.O_RDONLY))
            stack.callback(os.close, descriptors[-1])
        (root / "old").rename(root / "new")
        for descriptor in descriptors:
            os.mkdir("child", dir_fd=descriptor)
    assert [name for name in names if os.listdir(root / "new" / name) != ["child"]] == []
