"""Test data, and the timeouts of tests that cannot wait for the defaults."""

import random

from stores.s3 import Bucket

MIB = 1 << 20
PART_BYTES = 8 * MIB


def short_timeouts(seconds: int) -> dict[str, str]:
    """Returns settings with which clients wait this long. The worker gives up before them, as with the defaults."""
    return {
        "goosefs.worker.ufs.read.timeout": f"{seconds - 1}s",
        "goosefs.fuse.request.timeout": f"{seconds}s",
        "goosefs.proxy.s3.idle.timeout": f"{seconds}s",
        "goosefs.user.master.polling.timeout": f"{seconds}s",
        "goosefs.user.streaming.data.timeout": f"{seconds}s",
    }


# For transfers that must succeed. A busy machine needs seconds to open a dozen stores, and nothing advances meanwhile.
SHORT_TIMEOUTS = short_timeouts(12)
# For transfers that must fail.
SHORTEST_TIMEOUTS = short_timeouts(4)


def content(size: int, seed: str = "") -> bytes:
    """Returns bytes in which every MiB differs. Only one is random, which saves CPU time."""
    block = random.Random(seed).randbytes(min(size, MIB))
    return b"".join(number.to_bytes(8, "big") + block[8:] for number in range(size // MIB + 1))[:size]


def put_in_parts(bucket: Bucket, key: str, data: bytes, **attributes: object) -> None:
    """Stores an object whose ETag is not its MD5."""
    target = {"Bucket": bucket.name, "Key": key}
    target["UploadId"] = bucket.client.create_multipart_upload(**target, **attributes)["UploadId"]
    parts = []
    for number, start in enumerate(range(0, len(data), PART_BYTES), 1):
        response = bucket.client.upload_part(**target, PartNumber=number, Body=data[start : start + PART_BYTES])
        parts.append({"PartNumber": number, "ETag": response["ETag"]})
    bucket.client.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
