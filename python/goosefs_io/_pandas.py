"""Makes `pandas.read_parquet` take file content from the cache when it uses pyarrow's S3 client.

With storage options, pandas uses s3fs instead, which has its own adapter.
"""

import functools
import inspect
import sys
from typing import Any

from ._acceleration import exported_cluster
from ._cache.versions import versions
from ._requirements import UnsupportedError, report_unsupported, require_functions

OLDEST = "2.1"
# Returns the path, the open handles and the file system for a read or a write.
RESOLVER = "_get_path_or_handle"


def install() -> None:
    module = sys.modules["pandas.io.parquet"]
    try:
        require_functions(module, {RESOLVER: ["mode"]})
    except UnsupportedError as error:
        report_unsupported(sys.modules["pandas"], OLDEST, error)
        return
    original = getattr(module, RESOLVER)
    original = getattr(original, "unaccelerated", original)
    signature = inspect.signature(original)
    cluster = exported_cluster()

    @functools.wraps(original)
    def resolve(*arguments: Any, **options: Any) -> Any:
        resolved = original(*arguments, **options)
        match resolved:
            case (str(path), handles, store) if getattr(store, "type_name", None) == "s3":
                if signature.bind(*arguments, **options).arguments.get("mode", "rb") != "rb":
                    # The process may read this file or tree through s3fs next.
                    versions.record_change(path.rstrip("/"))
                    return resolved
                from ._arrow.one_read import for_one_read

                return path, handles, for_one_read(store, path, cluster)
        return resolved

    vars(resolve)["unaccelerated"] = original
    setattr(module, RESOLVER, resolve)
