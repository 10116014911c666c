"""A registry like ghcr.io on port 80, which serves the image `demo:1` of port 5000 under each name.

It issues anonymous tokens, rejects every login once the file `expired` exists, and has 200 slow pages of tags.
"""

import json
import re
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit
from urllib.request import urlopen

TAGS = [f"commit-{number:03}" for number in range(600)] + [f"v{major}.999.0" for major in range(1, 6)]


class Handler(BaseHTTPRequestHandler):
    def reply(self, status, body, *headers):
        self.send_response(status)
        for header in [("Content-Length", len(body)), *headers]:
            self.send_header(*header)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_GET(self):
        url, login = urlsplit(self.path), self.headers["Authorization"]
        if url.path == "/token":
            self.reply(*((403, b"{}") if login and Path("expired").exists() else (200, b'{"token": "t"}')))
        elif login != "Bearer t":
            self.reply(401, b"", ("WWW-Authenticate", f'Bearer realm="http://{self.headers["Host"]}/token"'))
        elif url.path == "/v2/":
            self.reply(200, b"{}")
        elif url.path.endswith("/tags/list"):
            time.sleep(0.25)
            [last] = parse_qs(url.query).get("last", [""])
            rest = [tag for tag in TAGS if tag > last]
            link = [("Link", f'<{url.path}?last={rest[2]}>; rel="next"')] if rest[3:] else []
            self.reply(200, json.dumps({"tags": rest[:3]}).encode(), *link)
        else:
            digest = re.search(r"\w+/sha256:.*", url.path)
            with urlopen(f"http://127.0.0.1:5000/v2/demo/{digest[0] if digest else 'manifests/1'}") as response:
                self.reply(200, response.read())

    def do_HEAD(self):
        self.do_GET()


ThreadingHTTPServer(("127.0.0.1", 80), Handler).serve_forever()
