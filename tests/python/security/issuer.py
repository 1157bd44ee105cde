"""An OIDC issuer on a loopback port."""

import base64
import http.server
import json
import ssl
import threading
import time
import uuid
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

from security.credentials import Authority

ALGORITHMS = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"]


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Key:
    """A signing key for one of `ALGORITHMS`."""

    def __init__(self, algorithm: str = "ES256") -> None:
        self.header = {"alg": algorithm, "kid": uuid.uuid4().hex}
        self._family = algorithm[:2]
        if self._family == "Ed":
            self._key = ed25519.Ed25519PrivateKey.generate()
            return
        self._hash = getattr(hashes, f"SHA{algorithm[2:]}")()
        if self._family == "ES":
            self._key = ec.generate_private_key(getattr(ec, f"SECP{algorithm[2:]}R1")())
        else:
            self._key = rsa.generate_private_key(65537, 2048)

    def public(self) -> dict[str, str]:
        key = self._key.public_key()
        if self._family == "Ed":
            return self.header | {"kty": "OKP", "crv": "Ed25519", "x": encode(key.public_bytes_raw())}
        numbers = key.public_numbers()
        if self._family == "ES":
            point = {name: encode(getattr(numbers, name).to_bytes(key.key_size // 8, "big")) for name in "xy"}
            return self.header | {"kty": "EC", "crv": f"P-{key.key_size}"} | point
        # Like some real issuers, this one includes a sign byte.
        return self.header | {"kty": "RSA", "n": encode(numbers.n.to_bytes(257, "big")), "e": "AQAB"}

    def sign(self, claims: dict[str, object]) -> str:
        message = ".".join(encode(json.dumps(part).encode()) for part in (self.header, claims))
        return f"{message}.{encode(self._signature(message.encode()))}"

    def _signature(self, message: bytes) -> bytes:
        if self._family == "Ed":
            return bytes(self._key.sign(message))
        if self._family == "ES":
            halves = utils.decode_dss_signature(self._key.sign(message, ec.ECDSA(self._hash)))
            return b"".join(half.to_bytes(self._key.key_size // 8, "big") for half in halves)
        pss = padding.PSS(padding.MGF1(self._hash), self._hash.digest_size)
        return bytes(self._key.sign(message, pss if self._family == "PS" else padding.PKCS1v15(), self._hash))


class Issuer(http.server.ThreadingHTTPServer):
    """Publishes `keys` unless it `is_down`. It requires exactly the header `authorization`."""

    def __init__(self, authority: Authority) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(authority / "master.pem")
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.ca_file: Path = authority / "ca.pem"
        self.url = f"https://127.0.0.1:{self.server_port}/"
        self.keys = [Key("RS256"), Key()]
        self.is_down = False
        self.authorization: str | None = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def settings(self, changes: dict[str, object], name: str = "idp") -> dict[str, object]:
        """Returns the settings of the issuer `name`. The keys of `changes` lack the prefix."""
        own = {"issuer": self.url, "ca.file": self.ca_file} | changes
        return {f"goosefs.security.oidc.{name}.{key}": value for key, value in own.items()}

    def token(self, subject: str, key: Key | None = None, **changes: object) -> str:
        """A value of None removes a claim."""
        claims = {"iss": self.url, "sub": subject, "aud": ["other", "goosefs"], "exp": time.time() + 3600} | changes
        return (key or self.keys[0]).sign({name: value for name, value in claims.items() if value is not None})


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        issuer = self.server
        if issuer.is_down or self.headers["Authorization"] != issuer.authorization:
            self.send_error(503 if issuer.is_down else 401)
            return
        documents = {
            "/.well-known/openid-configuration": {"issuer": issuer.url, "jwks_uri": f"{issuer.url}keys"},
            "/keys": {"keys": [{"kty": "unknown"}, *(key.public() for key in issuer.keys)]},
        }
        body = json.dumps(documents[self.path]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: Any) -> None:
        pass
