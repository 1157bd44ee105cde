"""A GooseFS client for fsspec. `goosefs_io.aio` adapts it to asyncio, and `goosefs_io.torch` to PyTorch."""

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
