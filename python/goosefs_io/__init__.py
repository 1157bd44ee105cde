"""A GooseFS client for fsspec. `goosefs_io.aio` adapts it to asyncio, and `goosefs_io.torch` to PyTorch."""

from ._filesystem import GooseFileSystem
from ._reader import ReadableFile
from ._writer import DiscardedFileWarning, WritableFile

__all__ = ["DiscardedFileWarning", "GooseFileSystem", "ReadableFile", "WritableFile"]
