"""A stand-in for an identity provider: a JWKS file, and tokens that the openssl command signs."""

import base64
import json
import subprocess
import time
from pathlib import Path

ISSUER, AUDIENCE = "https://issuer.example", "flumen"
LIFETIME_SECONDS = 3600


class IdentityProvider:
    def __init__(self, directory: Path) -> None:
        self.key, jwks = directory / "provider-key.pem", directory / "jwks.json"
        openssl("genrsa", "-out", self.key, "2048")
        modulus = bytes.fromhex(openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().split("=")[1])
        key = {"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": encode(modulus), "e": "AQAB"}
        jwks.write_text(json.dumps({"keys": [key]}))
        self.settings = [f"oauth_jwks={jwks}", f"oauth_issuer={ISSUER}", f"oauth_audience={AUDIENCE}"]

    def token(self, user: str) -> str:
        now = int(time.time())
        header = {"alg": "RS256", "kid": "1", "typ": "JWT"}
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": user, "iat": now, "exp": now + LIFETIME_SECONDS}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{encode(openssl('dgst', '-sha256', '-sign', self.key, given=signed.encode()))}"


def openssl(*arguments: str | Path, given: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=given, check=True, capture_output=True).stdout


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
