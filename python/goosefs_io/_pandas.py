"""Makes `pandas.read_parquet` use fsspec for mounted buckets. Without storage options, it uses pyarrow's S3 client."""

import functools
import logging
import re
import sys
from typing import Any

import fsspec

# Only pyarrow understands a query or credentials in a URL, and only pyarrow decodes it.
PLAIN_URL = re.compile(r"s3://[^?@%]+")


def install() -> None:
    engine = getattr(sys.modules["pandas.io.parquet"], "PyArrowImpl", None)
    if engine is None or hasattr(engine.read, "is_accelerated"):
        return
    original = engine.read

    @functools.wraps(original)
    def read(self: Any, path: Any, *arguments: Any, **options: Any) -> Any:
        if options.get("storage_options") is None and options.get("filesystem") is None and _is_served(path):
            options["storage_options"] = {}
        return original(self, path, *arguments, **options)

    vars(read)["is_accelerated"] = True
    engine.read = read


def _is_served(path: object) -> bool:
    if not isinstance(path, str) or not PLAIN_URL.fullmatch(path):
        return False
    try:
        return bool(fsspec.filesystem("s3")._serves_tree(path))
    except Exception as error:
        # The program did not ask for s3fs, so no failure of s3fs may stop it.
        logging.getLogger("goosefs_io").warning("%s is read without the cache: %s", path, error)
        return False
