#!/usr/bin/python3
"""HTTP proxy on loopback that logs each request: proxy.py PORT UPSTREAM_PORT LOG

A line of the log has the method, the path and the credentials. The proxy changes one response: Consul's
/v1/agent/self reports version 1.8.0, because Nomad places no Consul service on a node with an older Consul, and
conda-forge has only 1.7.3.
"""

import http.client
import http.server
import sys
from pathlib import Path

CREDENTIALS = ("X-Nomad-Token", "X-Consul-Token", "X-Vault-Token", "Authorization")


class Proxy(http.server.BaseHTTPRequestHandler):
    def __getattr__(self, name: str) -> object:
        if name.startswith("do_"):
            return self.forward
        raise AttributeError(name)

    def forward(self) -> None:
        with Path(sys.argv[3]).open("a") as log:
            print(self.command, self.path, *filter(None, map(self.headers.get, CREDENTIALS)), file=log)
        headers = {name: value for name, value in self.headers.items() if name.lower() != "accept-encoding"}
        upstream = http.client.HTTPConnection("127.0.0.1", int(sys.argv[2]))
        upstream.request(self.command, self.path, self.rfile.read(int(self.headers["Content-Length"] or 0)), headers)
        response = upstream.getresponse()
        body = response.read()
        if self.path.startswith("/v1/agent/self"):
            body = body.replace(b'"1.7.3"', b'"1.8.0"')
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Proxy).serve_forever()
