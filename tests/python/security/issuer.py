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
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils

from security.credentials import Authority


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Key:
    """A signing key for ES256 or RS256."""

    def __init__(self, algorithm: str = "ES256") -> None:
        self.header = {"alg": algorithm, "kid": uuid.uuid4().hex}
        self._is_rsa = algorithm == "RS256"
        self._key = rsa.generate_private_key(65537, 2048) if self._is_rsa else ec.generate_private_key(ec.SECP256R1())

    def public(self) -> dict[str, str]:
        numbers = self._key.public_key().public_numbers()
        if self._is_rsa:
            # Like some real issuers, this one includes a sign byte.
            return self.header | {"kty": "RSA", "n": encode(numbers.n.to_bytes(257, "big")), "e": "AQAB"}
        point = {name: encode(getattr(numbers, name).to_bytes(32, "big")) for name in "xy"}
        return self.header | {"kty": "EC", "crv": "P-256"} | point

    def sign(self, claims: dict[str, object]) -> str:
        message = ".".join(encode(json.dumps(part).encode()) for part in (self.header, claims))
        if self._is_rsa:
            signature = self._key.sign(message.encode(), padding.PKCS1v15(), hashes.SHA256())
        else:
            halves = utils.decode_dss_signature(self._key.sign(message.encode(), ec.ECDSA(hashes.SHA256())))
            signature = b"".join(half.to_bytes(32, "big") for half in halves)
        return f"{message}.{encode(signature)}"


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

    def settings(self, changes: dict[str, object]) -> dict[str, object]:
        """Returns the settings of the issuer `idp`. The keys of `changes` lack the prefix."""
        own = {"issuer": self.url, "ca.file": self.ca_file} | changes
        return {f"goosefs.security.oidc.idp.{key}": value for key, value in own.items()}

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
