"""The registry and the git server from which the apps of changes.tar.xz were deployed."""

import base64
import contextlib
import hashlib
import io
import json
import os
import subprocess
import tarfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

# The fixture contains these.
GIT_PORT = 24680
REGISTRY_PORT = 24650
LOGIN = b"anna:made-up-token"

MEDIA_TYPE = "application/vnd.oci.image."


def digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def registry_objects() -> dict[str, bytes]:
    """Returns an image with the tag `unpulled`, by the last part of each URL. The node has the apps' own images."""

    def describe(kind: str, data: bytes) -> dict[str, object]:
        return {"mediaType": MEDIA_TYPE + kind, "digest": digest(data), "size": len(data)}

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("empty"))
    layer = buffer.getvalue()
    config = json.dumps({"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [digest(layer)]}}).encode()
    parts = {"config": describe("config.v1+json", config), "layers": [describe("layer.v1.tar", layer)]}
    manifest = json.dumps({"schemaVersion": 2, **parts}).encode()
    return {"": b"{}", "unpulled": manifest} | {digest(data): data for data in (layer, config, manifest)}


class Registry(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = registry_objects().get(self.path.rpartition("/")[2], b"")
        status = 200 if body else 404
        if self.headers["Authorization"] != "Basic " + base64.b64encode(LOGIN).decode():
            status, body = 401, b""
        self.send_response_only(status)
        self.send_header("WWW-Authenticate", 'Basic realm="compat"')
        self.send_header("Content-Type", MEDIA_TYPE + "manifest.v1+json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def serving_origins(repositories: Path) -> Iterator[None]:
    class Git(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path, _, query = self.path.partition("?")
            env = os.environ | {
                "GIT_PROJECT_ROOT": str(repositories),
                "GIT_HTTP_EXPORT_ALL": "1",
                "PATH_INFO": path,
                "QUERY_STRING": query,
                "REQUEST_METHOD": self.command,
                "CONTENT_TYPE": self.headers.get("Content-Type", ""),
            }
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.wfile.write(b"HTTP/1.0 200 OK\r\n" + subprocess.check_output(["git", "http-backend"], input=body, env=env))

        def do_POST(self) -> None:
            self.do_GET()

    with contextlib.ExitStack() as undo:
        for port, handler in ((GIT_PORT, Git), (REGISTRY_PORT, Registry)):
            server = undo.enter_context(ThreadingHTTPServer(("127.0.0.1", port), handler))
            threading.Thread(target=server.serve_forever, daemon=True).start()
            undo.callback(server.shutdown)
        yield
