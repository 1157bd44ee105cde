"""Checks signatures with the vendors' SDKs. The secret of a key is `secret-ID`, and its token is `token-ID`."""

import datetime
import hashlib
import hmac
import re
import urllib.parse

import botocore.auth
import botocore.awsrequest
import botocore.credentials
from alibabacloud_oss_v2 import signer as oss_signer
from alibabacloud_oss_v2 import types as oss


class Signature:
    """The V4 signature of a request whose vendor headers begin with `prefix`."""

    def __init__(self, method, target, headers, prefix):
        self.method = method
        self.headers = headers
        self.prefix = prefix
        self.fields = dict(re.findall(r"(\w+)=([^,]*)", headers["authorization"]))
        self.key_id, _, self.region, *_ = self.fields["Credential"].split("/")
        self.secret = f"secret-{self.key_id}"
        self.timestamp = headers[f"{prefix}date"]
        self.time = datetime.datetime.fromisoformat(self.timestamp)
        # A server decodes the URL and encodes it again, whereas the SDKs expect their own encoding.
        path, _, query = target.partition("?")
        self.path = urllib.parse.unquote(path)
        pairs = urllib.parse.parse_qsl(query, keep_blank_values=True)
        query = urllib.parse.urlencode(pairs, quote_via=urllib.parse.quote)
        self.url = f"http://{headers['host']}{urllib.parse.quote(self.path)}?{query}"

    def is_valid_for_aws(self, service="s3"):
        signer, request = self._botocore(service)
        text = signer.string_to_sign(request, signer.canonical_request(request))
        return signer.signature(text, request) == self.fields["Signature"]

    def is_valid_for_gcs(self):
        """Google's Python SDK has no HMAC signer. The algorithm is AWS's with other names."""
        signer, request = self._botocore("storage")
        canonical = signer.canonical_request(request).rpartition("\n")[0] + "\n" + self.headers["x-goog-content-sha256"]
        scope = [self.timestamp[:8], self.region, "storage", "goog4_request"]
        lines = ["GOOG4-HMAC-SHA256", self.timestamp, "/".join(scope), hashlib.sha256(canonical.encode()).hexdigest()]
        digest = f"GOOG4{self.secret}".encode()
        for step in [*scope, "\n".join(lines)]:
            digest = hmac.digest(digest, step.encode(), "sha256")
        return digest.hex() == self.fields["Signature"]

    def is_valid_for_oss(self):
        bucket, _, key = self.path[1:].partition("/")
        request = oss.HttpRequest(self.method, self.url, headers=self._text_headers())
        credentials = oss.Credentials(self.key_id, self.secret)
        context = oss.SigningContext("oss", self.region, bucket, key, request, credentials, self.time)
        context.additional_headers = set(self.fields.get("AdditionalHeaders", "").split(";"))
        oss_signer.SignerV4().sign(context)
        # A space may follow each comma.
        return request.headers["authorization"] == self.headers["authorization"].replace(", ", ",")

    def _text_headers(self):
        return {name.lower(): value.encode("latin-1").decode() for name, value in self.headers.items()}

    def _botocore(self, service):
        names = self.fields["SignedHeaders"].split(";")
        headers = self._text_headers()
        signed = {name: headers[name] for name in headers if name in names or name.startswith(self.prefix)}
        request = botocore.awsrequest.AWSRequest(self.method, self.url, signed)
        request.context["timestamp"] = self.timestamp
        credentials = botocore.credentials.Credentials(self.key_id, self.secret)
        return botocore.auth.S3SigV4Auth(credentials, service, self.region), request


def cos_signature(request, fields):
    """Computes the signature for the `fields` of a COS Authorization header. This one uses no SDK."""

    def canonical(pairs):
        return "&".join(f"{name.lower()}={urllib.parse.quote(value, safe='')}" for name, value in sorted(pairs))

    headers = [(name, request.headers[name]) for name in fields["q-header-list"].split(";")]
    text = f"{request.method.lower()}\n/{request.key}\n{canonical(request.query.items())}\n{canonical(headers)}\n"
    summary = f"sha1\n{fields['q-sign-time']}\n{hashlib.sha1(text.encode()).hexdigest()}\n"
    key = hmac.digest(f"secret-{fields['q-ak']}".encode(), fields["q-key-time"].encode(), "sha1").hex()
    return hmac.digest(key.encode(), summary.encode(), "sha1").hex()
