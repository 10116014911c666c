"""Relays Docker's API from the socket argv[1] to argv[2], and omits layers from images as the containerd store can."""

import io
import socket
import socketserver
import sys
import tarfile


class Relay(socketserver.StreamRequestHandler):
    def handle(self):
        request = self.request.recv(1 << 16)
        with socket.socket(socket.AF_UNIX) as docker:
            docker.connect(sys.argv[2])
            docker.sendall(request.replace(b"HTTP/1.1", b"HTTP/1.0", 1))
            head, gap, body = docker.makefile("rb").read().partition(b"\r\n\r\n")
        self.wfile.write(head + gap)
        if not request.split()[1].endswith(b"/get"):
            self.wfile.write(body)
            return
        with tarfile.open(fileobj=io.BytesIO(body)) as whole, tarfile.open(fileobj=self.wfile, mode="w|") as part:
            for member in whole:
                if member.isfile() and member.size < 1 << 16:
                    part.addfile(member, whole.extractfile(member))


socketserver.ThreadingUnixStreamServer(sys.argv[1], Relay).serve_forever()
