#!/usr/bin/python3
"""Both ends of the load test.

`load.py serve PORT` echoes bytes. `load.py drive` holds as many connections as /root/demand states, spreads them evenly
over the instances of the service `web`, and exports the connections per instance for Prometheus on port 9100. While an
instance does not respond, it exports nothing.
"""

import json
import socket
import socketserver
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

CONNECTIONS: dict[tuple[int, str, int], socket.socket] = {}


class Echo(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        while data := self.request.recv(64):
            self.request.sendall(data)


class EchoServer(socketserver.ThreadingTCPServer):
    request_queue_size = 128
    daemon_threads = True


def balance() -> float:
    """Moves the connections to the current instances, sends a request on each, and returns the average number."""
    token = Path("/var/lib/stead/server/management.token").read_text().strip()
    request = Request("http://127.0.0.1:4646/v1/service/web", headers={"X-Nomad-Token": token})
    with urlopen(request, timeout=2) as response:
        instances = sorted((one["Address"], one["Port"]) for one in json.load(response))
    demand = int(Path("/root/demand").read_text())
    wanted = {(number, *instances[number % len(instances)]) for number in range(demand)}
    for key in CONNECTIONS.keys() - wanted:
        CONNECTIONS.pop(key).close()
    for key in wanted:
        connection = CONNECTIONS.pop(key, None) or socket.create_connection(key[1:], timeout=1)
        connection.sendall(b"x")
        if connection.recv(1) != b"x":
            raise ConnectionError
        CONNECTIONS[key] = connection
    return len(CONNECTIONS) / len(instances)


class Metrics(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            text = f"connections_per_instance {balance()}\n"
        except (OSError, ValueError, ZeroDivisionError) as error:
            text = f"# {error!r}\n"
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_arguments: object) -> None:
        pass


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        EchoServer(("", int(sys.argv[2])), Echo).serve_forever()
    else:
        HTTPServer(("127.0.0.1", 9100), Metrics).serve_forever()
