"""Sends sloppy requests and responses through the ingress and Traefik, and prints the differences.

Usage: sloppy.py INGRESS_PORT TRAEFIK_PORT BACKEND_PORT. Both proxies route `sloppy.test` to the
backend, which this script runs. Whatever Traefik passes must arrive with the same meaning. The
cases leave out the differences that docs/internals/mechanisms.md lists.
"""

import contextlib
import http.client
import socket
import socketserver
import sys
import threading
from urllib.parse import unquote_to_bytes

HOST = b"Host: sloppy.test\r\n"
OK = b"HTTP/1.1 200 OK\r\n"
BODY = b"Content-Length: 2\r\n\r\nok"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
# Both proxies must refuse these.
BROKEN = [
    OK + b"no colon\r\n" + BODY,
    OK + b"Content-Length 9\r\n\r\nok",
    OK + b"Transfer-Encoding: chunked\x01\r\n\r\n2\r\nok\r\n0\r\n\r\n",
]
RESPONSES = [
    *BROKEN,
    b"HTTP/1.1 200\r\n" + BODY,
    b"HTTP/1.1 200 \xe4\r\n" + BODY,
    b"HTTP/1.1 999 Odd\r\n" + BODY,
    b"HTTP/1.0 200 OK\nX-Test: a\n\nok",
    b"HTTP/1.1 100 Continue\r\n\r\n" + OK + BODY,
    b"HTTP/1.1 204 No Content\r\n" + BODY,
    b"HTTP/1.1 304 Not Modified\r\n" + CHUNKED,
    OK + b"X-Test: a\r\n b\r\n" + BODY,
    OK + b"X-Other : a\r\n" + BODY,
    OK + b"X-Test: \xe4\t\xff\r\n" + BODY,
    OK + b"X-Test:\r\n" + BODY,
    OK + b"X-Test: a\r\n" * 300 + BODY,
    OK + (b"X-Test: " + b"a" * 30_000 + b"\r\n") * 3 + BODY,
    OK + b"Content-Length: 2\r\n" + BODY,
    OK + BODY + b"\r\n",
    OK + b"Content-Length: 9\r\n" + CHUNKED + b"2\r\nok\r\n0\r\n\r\n",
    OK + CHUNKED + b"2 \r\nok\r\n0;a=b\r\nA: b\r\n\r\n",
    OK + CHUNKED + b"2\nok\n0\n\n",
]


def get(target=b"/", headers=b""):
    return b"GET " + target + b" HTTP/1.1\r\n" + HOST + headers + b"\r\n"


def post(rest):
    return b"POST / HTTP/1.1\r\n" + HOST + rest


BYTES = [bytes([byte]) for byte in range(256) if byte not in b"\r\n"]
TARGETS = [form % byte for byte in BYTES for form in (b"/a%sz", b"/?a=%sz")] + [
    *b'/q?query=up{job="a"}>1 /?a=% /?%zz /? /?? /a%2Fb /a%5Cb /a%25b /a%3Bb /a%3Fb /a%23b /a%FF /a%0Ab'.split(),
    *b"/a//b /a/./b /a/../b /a/... /http://a/b /a%2F%2Fb /a/%2e/b".split(),
    '/ä?ö="ü"'.encode(),
    b"/?" + b'"' * 9000,
]
HEADERS = [(name, b"a=%sz" % byte) for byte in BYTES for name in (b"x-test", b"cookie")]
SLOPPY = get(b'/<a>?"\xe4"')
# Each item has the requests of one connection.
CONVERSATIONS = [
    *([get(target)] for target in TARGETS),
    *([get(headers=b"%s: %s\r\n" % header)] for header in HEADERS),
    *([get(headers=b"a%sz: 1\r\n" % byte)] for byte in BYTES),
    *([get(b"/response/%d" % index)] for index in range(len(RESPONSES))),
    [SLOPPY, get(), SLOPPY],
    [post(b"Content-Length: %d\r\n\r\n%s" % (len(SLOPPY), SLOPPY)), SLOPPY],
    [post(CHUNKED + b'%x;a="b"\r\n%s\r\n0\r\nA: b\r\n\r\n' % (len(SLOPPY), SLOPPY)), SLOPPY],
    [post(CHUNKED + b"2 \r\nok\r\n0\r\n\r\n"), SLOPPY],
    [post(BODY + b"\r\n"), SLOPPY],
    [post(b"Content-Length: 2\r\n" + BODY), SLOPPY],
    [post(b"Expect: 100-continue\r\n" + BODY), SLOPPY],
    [post(b"\r\n")],
    [get(headers=b"Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: a\r\n"), SLOPPY],
    [get(headers=b"Content-Length: 2\r\n") + b"ok"],
    [get(headers=b"X-Test: a\r\n b\r\n")],
    [get(headers=b"X-Test:\r\nX-Test:\ta \r\n")],
    [get(headers=b"Cookie: " + b"a" * 60_000 + b"\r\n")],
    [get(b'http://sloppy.test/?"')],
    [SLOPPY.replace(b"\r\n", b"\n")] * 2,
    [SLOPPY.replace(b"1.1", b"1.0")],
    [SLOPPY.replace(b"GET", b"get")],
    [SLOPPY.replace(b"GET", b"M-SEARCH")],
    [get().replace(b".test", b".TEST.:")],
    [get(b"*").replace(b"GET", b"OPTIONS")],
]


class Backend(socketserver.StreamRequestHandler):
    """Responds with the meaning of the request, or with one of `RESPONSES`."""

    def handle(self):
        method, _, rest = self.rfile.readline().partition(b" ")
        path, _, query = rest.rpartition(b" ")[0].partition(b"?")
        headers = http.client.parse_headers(self.rfile)
        if path.startswith(b"/response/"):
            self.wfile.write(RESPONSES[int(path.split(b"/")[2])])
            return
        body = self.rfile.read(int(headers.get("content-length", 0)))
        if "transfer-encoding" in headers:
            while size := int(self.rfile.readline(), 16):
                body += self.rfile.read(size + 2)[:-2]
            http.client.parse_headers(self.rfile)
        fields = [headers.get_all(name) for name in ("x-test", "cookie", "content-length")]
        fields.append(sorted(name for name in headers if name.startswith("Sec-")))
        # Traefik turns `;` into `&`.
        seen = ascii([method, path, unquote_to_bytes(query.replace(b";", b"&")), fields, body]).encode()
        self.wfile.write(OK + b"Connection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(seen), seen))


def http1(stream, requests):
    """Returns the responses, or None if a request fails."""
    responses = []
    for request in requests:
        stream.sendall(request)
        response = http.client.HTTPResponse(stream)
        response.begin()
        if response.status in range(400, 600):
            return None
        responses.append((response.status, response.getheader("x-test"), response.read()))
    return responses


def frame(kind, flags, stream_id, payload=b""):
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream_id.to_bytes(4, "big") + payload


def string(text):
    """Encodes an HPACK string of up to 16 kB."""
    high, low = divmod(len(text) - 127, 128)
    return bytes([len(text)] if high < 0 else [127, low | 128, high]) + text


def http2(stream, blocks):
    """Sends a GET request with each HPACK block, and returns the bodies, or None if one fails."""
    stream.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0))
    bodies = []
    with stream.makefile("rb") as reader:
        for index, block in enumerate(blocks):
            stream.sendall(frame(1, 5, 2 * index + 1, b"\x82\x86\x01" + string(b"sloppy.test") + block))
            body, is_complete = b"", False
            while not is_complete:
                head = reader.read(9)
                # RST_STREAM or GOAWAY
                if not head or head[3] in (3, 7):
                    return None
                payload = reader.read(int.from_bytes(head[:3], "big"))
                body += payload if head[3] == 0 else b""
                is_complete = head[3] in (0, 1) and head[4] & 1
            bodies.append(body)
    return bodies if all(body.startswith(b"[") for body in bodies) else None


BLOCKS = [
    *([b"\x04" + string(target)] for target in TARGETS),
    *([b"\x84\x00" + string(name) + string(value)] for name, value in HEADERS),
    [b"\x84" + (b"\x00" + string(b"cookie") + string(b"a=b")) * 150],
    # The path enters the dynamic table, and later requests refer to it and to its name.
    [b"\x44" + string(b'/?"a"'), b"\xbe", b"\x7e" + string(b"/<b>"), b"\xbf", b"\xbe", b"\x84"],
    # With its escapes, the path would evict the cookie.
    [b"\x84\x60" + string(b"a=b"), b"\x44" + string(b"/" + b"<" * 3000) + b"\xbf", b"\xbe\xbf"],
]


def attempt(port, protocol, case):
    with (
        socket.create_connection(("127.0.0.1", port), timeout=30) as stream,
        contextlib.suppress(ConnectionError, http.client.HTTPException),
    ):
        return protocol(stream, case)
    return None


def main(ingress_port, traefik_port, backend_port):
    vars(http.client)["_MAXHEADERS"] = 1000
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer.daemon_threads = True
    backend = socketserver.ThreadingTCPServer(("", backend_port), Backend)
    threading.Thread(target=backend.serve_forever, daemon=True).start()
    for index, response in enumerate(BROKEN):
        if attempt(ingress_port, http1, [get(b"/response/%d" % index)]):
            print(f"stead passed {response!a}")
    for protocol, cases in ((http1, CONVERSATIONS), (http2, BLOCKS)):
        passed = 0
        for case in cases:
            if theirs := attempt(traefik_port, protocol, case):
                passed += 1
                if (ours := attempt(ingress_port, protocol, case)) != theirs:
                    print(f"{protocol.__name__} {case!a:.150}\n  stead:   {ours!a:.200}\n  traefik: {theirs!a:.200}")
        if passed < len(cases) / 2:
            print(f"{protocol.__name__}: Traefik passed only {passed} of {len(cases)} cases")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
