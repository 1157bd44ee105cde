"""Translates the options of `open`, which use s3fs's names."""

import urllib.parse
import warnings
from collections.abc import Mapping
from typing import Any

HEADERS = {
    "CacheControl": "cache-control",
    "ContentDisposition": "content-disposition",
    "ContentEncoding": "content-encoding",
    "ContentLanguage": "content-language",
    "ContentType": "content-type",
}
# These change no result.
TUNING = {"batch_size", "block_size", "cache_options", "callback", "chunksize", "fill_cache", "max_concurrency", "size"}
# Ignoring these would leave data unprotected, or use another version.
REFUSED_PREFIXES = ("SSE", "ServerSideEncryption", "ObjectLock", "IfMatch", "IfNoneMatch", "version_id", "VersionId")


def to_headers(path: str, options: Mapping[str, Any]) -> dict[str, str]:
    """Returns the headers of a new object. Refuses the other options, or warns of them."""
    headers = {}
    for name, value in options.items():
        if not value or name in TUNING:
            continue
        if name in HEADERS:
            headers[HEADERS[name]] = value
        elif name == "Metadata":
            headers.update({f"x-amz-meta-{key.lower()}": text for key, text in value.items()})
        elif name == "Tagging":
            headers["x-amz-tagging"] = urllib.parse.quote(value, safe="%&=+")
        elif name == "s3_additional_kwargs":
            headers.update(to_headers(path, value))
        elif name.startswith(REFUSED_PREFIXES):
            raise ValueError(
                f"cannot open {path} with the option {name}; configure the namespace, or use its s3:// URL"
            )
        else:
            warnings.warn(f"gfs:// ignores the option {name}", RuntimeWarning, stacklevel=2)
    return headers
