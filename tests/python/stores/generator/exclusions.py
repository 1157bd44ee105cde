"""The differences from boto3 that do not fail a run."""

import dataclasses
import re


@dataclasses.dataclass(frozen=True)
class Exclusion:
    name: str
    reason: str
    # The store must have this quirk.
    quirk: str
    # Patterns for the name of the operation, for the aspect that differs, and for a part of the mount's requests.
    operation: str
    aspect: str
    request: str = ""

    def covers(self, quirks: set[str], operation: str, aspect: str, requests: str) -> bool:
        is_match = re.fullmatch(self.operation, operation) and re.fullmatch(self.aspect, aspect)
        return self.quirk in quirks and bool(is_match and re.search(self.request, requests))


EXCLUSIONS = [
    Exclusion(
        name="unconfirmed copy",
        reason="CopyObject gives a multipart object a new ETag, so after a lost response only the bytes show whose "
        "object the target is. To copy again, as boto3 does, could replace another program's object (STALE-1).",
        quirk="gateway_timeouts",
        operation="rename-large.*",
        aspect="received",
        request="CopyObject 504",
    ),
    Exclusion(
        name="hidden disposition",
        reason="The store never shows the object's own value. boto3 keeps it only because the test knows it.",
        quirk="forced_download",
        operation="append-.*",
        aspect="ContentDisposition",
    ),
]
