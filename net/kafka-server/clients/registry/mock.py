"""A schema registry on loopback, with HTTPS and basic authentication. It stores schemas without parsing them."""

import base64
import json
import ssl
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import unquote, urlsplit

from node import HOST
from security.secured import SecurityFiles

USER, PASSWORD = "reader", "p@ss:wörd/+"


class Registry(ThreadingHTTPServer):
    def __init__(self, files: SecurityFiles) -> None:
        super().__init__((HOST, 0), Handler)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(files.path / HOST / "cert.pem", files.path / HOST / "key.pem")
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url, self.ca = f"https://{HOST}:{self.server_port}", files.path / "ca.pem"
        self.password_file: Path = files.path / "registry-password"
        self.password_file.write_text(f"{PASSWORD}\n")
        self.schemas: list[dict[str, Any]] = []
        # The text to serve in place of a registered schema, as a real registry does for Protobuf in base64.
        self.texts: dict[str, str] = {}

    def register(self, subject: str, request: dict[str, Any]) -> dict[str, Any]:
        versions = [schema for schema in self.schemas if schema["subject"] == subject]
        for schema in versions:
            if schema["schema"] == request["schema"]:
                return schema
        number = len(self.schemas) + 1
        schema = {name: value for name, value in request.items() if value and (name, value) != ("schemaType", "AVRO")}
        schema |= {"subject": subject, "version": len(versions) + 1, "id": number, "guid": str(uuid.uuid4())}
        self.schemas.append(schema)
        return schema

    def find(self, **wanted: str) -> dict[str, Any] | None:
        for schema in self.schemas:
            if all(str(schema[name]) == value for name, value in wanted.items()):
                return schema | {"schema": self.texts.get(schema["schema"], schema["schema"])}
        return None


class Handler(BaseHTTPRequestHandler):
    server: Registry

    def route(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["Authorization"] != f"Basic {base64.b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}":
            return self.respond(401, {"error_code": 401, "message": "wrong login"})
        schema: dict[str, Any] | None
        match self.command, *map(unquote, urlsplit(self.path).path.split("/")[1:]):
            case ("POST", "subjects", subject) | ("POST", "subjects", subject, "versions"):
                schema = self.server.register(subject, json.loads(body))
            case "GET", "subjects", subject, "versions", version:
                schema = self.server.find(subject=subject, version=version)
            case "GET", "schemas", "ids", number:
                schema = self.server.find(id=number)
            case "GET", "schemas", "guids", guid:
                schema = self.server.find(guid=guid)
            case _:
                schema = None
        self.respond(200 if schema else 404, schema or {"error_code": 40403, "message": "no such schema"})

    do_GET = do_POST = route

    def respond(self, status: int, content: dict[str, Any]) -> None:
        body = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *arguments: Any) -> None:
        pass


@contextmanager
def running_registry() -> Iterator[Registry]:
    files = SecurityFiles()
    with Registry(files) as registry:
        Thread(target=registry.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield registry
        finally:
            registry.shutdown()
