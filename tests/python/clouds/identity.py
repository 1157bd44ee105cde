"""A mock of the token and metadata services of AWS, Google and Alibaba. A key's id says how it was obtained."""

import base64
import datetime
import hashlib
import json
import urllib.parse

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from clouds.signatures import Signature
from stores.proxy import Proxy, error_response


class IdentityServer(Proxy):
    def __init__(self):
        super().__init__(upstream_port=None)
        self.private_key = rsa.generate_private_key(65537, 2048)

    def service_account(self):
        """Returns the content of a Google service account's key file."""
        pem = self.private_key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        uri = f"{self.endpoint}/oauth"
        return {"type": "service_account", "client_email": "robot", "private_key": pem.decode(), "token_uri": uri}

    def _forward(self, method, target, headers, body):
        path, _, query = target.partition("?")
        form = json.loads(body) if body.startswith(b"{") else dict(urllib.parse.parse_qsl(query or body.decode()))
        role = form.get("RoleArn", "").rpartition("/")[2]
        match form.get("Action") or path.rpartition("/")[2]:
            case _ if role == "denied":
                return error_response(403, "AccessDenied")
            case "AssumeRole":
                signature = Signature(method, target, headers, "x-amz-")
                assert signature.is_valid_for_aws("sts")
                token = None if signature.key_id == "user" else f"token-{signature.key_id}"
                assert headers["x-amz-security-token"] == token
                assert headers["x-amz-content-sha256"] == hashlib.sha256(body).hexdigest()
                return sts_response("AssumeRole", f"{signature.key_id}_assuming_{role}{form.get('ExternalId', '')}")
            case "AssumeRoleWithWebIdentity":
                return sts_response("AssumeRoleWithWebIdentity", f"{form['WebIdentityToken']}.{role}")
            case "AssumeRoleWithOIDC":
                document = {"Credentials": temporary_key(f"{form['OIDCToken']}.{role}")}
            case "credentials":
                key = temporary_key(f"{headers['x-amz-sso_bearer_token']}.{form['role_name']}")
                fields = {name[0].lower() + name[1:]: value for name, value in key.items()}
                document = {"roleCredentials": fields | {"expiration": int(expiry().timestamp() * 1000)}}
            case "oauth":
                document = oauth_token(self._issuer(form["assertion"]))
            case "federate":
                document = oauth_token(form.get("subject_token") or form["subjectToken"])
            case "token" if headers["metadata-flavor"] == "Google":
                document = oauth_token("node")
            case "token" | "":
                return 200, [], b"node"
            case name:
                document = temporary_key(name)
        return 200, [], json.dumps(document).encode()

    def _issuer(self, assertion):
        _, claims, signature = (base64.urlsafe_b64decode(part + "==") for part in assertion.split("."))
        signed = assertion.rpartition(".")[0].encode()
        self.private_key.public_key().verify(signature, signed, padding.PKCS1v15(), hashes.SHA256())
        return json.loads(claims)["iss"]


def expiry():
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)


def temporary_key(key_id):
    """Returns a key with the field names of every service."""
    secrets = dict.fromkeys(["SecretAccessKey", "AccessKeySecret"], f"secret-{key_id}")
    tokens = dict.fromkeys(["Token", "SessionToken", "SecurityToken"], f"token-{key_id}")
    return {"Code": "Success", "AccessKeyId": key_id, "Expiration": expiry().isoformat()} | secrets | tokens


def sts_response(action, key_id):
    fields = "".join(f"<{name}>{value}</{name}>" for name, value in temporary_key(key_id).items())
    result = f"<{action}Result><Credentials>{fields}</Credentials></{action}Result>"
    return 200, [], f'<{action}Response xmlns="urn:sts">{result}</{action}Response>'.encode()


def oauth_token(name):
    return {"access_token": name, "expires_in": 3600, "token_type": "Bearer"}
