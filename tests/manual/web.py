"""Serves the directory `www` over HTTPS on the given address, and accepts every POST request."""

import ssl
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer


class Handler(SimpleHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("outside.pem", "outside.key")
server = ThreadingHTTPServer((sys.argv[1], 443), partial(Handler, directory="www"))
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
