"""A GooseFS client for fsspec. The modules `aio`, `arrow` and `torch` serve asyncio, pyarrow and PyTorch."""

from ._acceleration import ReadStatistics, accelerate, read_statistics
from ._filesystem import GooseFileSystem
from ._reader import ReadableFile
from ._writer import DiscardedFileWarning, WritableFile

__all__ = [
    "DiscardedFileWarning",
    "GooseFileSystem",
    "ReadStatistics",
    "ReadableFile",
    "WritableFile",
    "accelerate",
    "read_statistics",
]
