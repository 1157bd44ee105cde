"""An Azure container behind the few boto3 calls that `freshness.lake` and `freshness.checker` make."""

import email.utils
import io
from xml.etree import ElementTree

from stores.azure import Container

HEADERS = {"ContentType": "content-type", "CacheControl": "cache-control"}
METADATA = "x-ms-meta-"


class ContainerBucket(Container):
    @property
    def client(self):
        return self

    def put(self, key, data=b"", **arguments):
        headers = {METADATA + name: value for name, value in arguments.pop("Metadata", {}).items()}
        headers |= {f"x-ms-blob-{HEADERS[name]}": value for name, value in arguments.items()}
        super().put(key, data, headers)

    def delete(self, key):
        if key in self.keys(key):
            super().delete(key)

    def list_objects_v2(self, Bucket):
        page = ElementTree.fromstring(self.request("GET", restype="container", comp="list").body)
        blobs = page.iterfind("Blobs/Blob")
        return {"Contents": [{"Key": it.findtext("Name"), "ETag": it.findtext("Properties/Etag")} for it in blobs]}

    def get_object(self, Bucket, Key):
        response = self.request("GET", Key)
        headers = response.headers
        return {
            "Body": io.BytesIO(response.body),
            "ContentLength": len(response.body),
            "LastModified": email.utils.parsedate_to_datetime(headers["last-modified"]),
            "Metadata": {name.removeprefix(METADATA): headers[name] for name in headers if name.startswith(METADATA)},
            **{name: headers.get(header) for name, header in HEADERS.items()},
        }
