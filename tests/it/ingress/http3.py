"""An HTTP/3 client on aioquic, and an app for it.

`serve` runs the app on port 9000.
`compare ADDRESS STATUS` sends each request over HTTP/3, and with curl over HTTP/2. STATUS is that of a private route.
`streams ADDRESS` checks streams, cancellation and malformed requests.
`steps` prints a line for each command on its input.
"""

import asyncio
import contextlib
import gzip
import hashlib
import http.server
import random
import ssl
import sys

from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.h3.connection import H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ConnectionTerminated, StreamReset

LARGE = random.Random(1).randbytes(2_500_000)
MESSAGE_ERROR = 0x10E
REQUEST_REJECTED = 0x10B
TIMEOUT = 60


class App(http.server.BaseHTTPRequestHandler):
    """Describes the request. `/log` lists the paths of the requests that have completed."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    log = []

    def chunks(self):
        if "Transfer-Encoding" not in self.headers:
            length = int(self.headers.get("Content-Length", 0))
            body = self.rfile.read(length)
            assert len(body) == length
            yield body
            return
        while length := int(self.rfile.readline(), 16):
            yield self.rfile.read(length + 2)[:-2]
        self.rfile.readline()

    def stream(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\ngo\r\n")
        self.close_connection = self.path != "/stream/echo"
        if self.path == "/stream/echo":
            for chunk in self.chunks():
                self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
            self.wfile.write(b"0\r\n\r\n")
        elif self.path == "/stream/silent":
            self.rfile.read()
            self.log.append(self.path)

    def do_GET(self):
        if self.path.startswith("/stream/"):
            return self.stream()
        digest = hashlib.sha256(b"".join(self.chunks())).hexdigest()
        self.log.append(self.path)
        pages = {"/large": LARGE, "/text": b"a" * 9000, "/log": " ".join(self.log).encode(), "/empty": b""}
        body = pages.get(self.path, f"{self.requestline} {sorted(self.headers.items())} {digest}".encode())
        head = f"200 OK\r\nContent-Length: {len(body)}" if body else "204 No Content"
        head = f"HTTP/1.1 {head}\r\nContent-Type: text/plain\r\nSet-Cookie: a=1\r\nSet-Cookie: b=2\r\n\r\n"
        self.wfile.write(head.encode() + (b"" if self.command == "HEAD" else body))

    do_POST = do_PUT = do_HEAD = do_DELETE = do_GET


class Response:
    def __init__(self, stream):
        self.stream, self.headers, self.body, self.ended, self.error = stream, [], b"", False, None

    @property
    def status(self):
        return self.error or int(dict(self.headers)[":status"])


class Client(QuicConnectionProtocol):
    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.quic, self.http = self._quic, H3Connection(self._quic)
        self.responses, self.changed, self.last_packet = {}, asyncio.Event(), b""

    def datagram_received(self, data, addr):
        self.last_packet = data
        super().datagram_received(data, addr)
        self.changed.set()

    def quic_event_received(self, event):
        for part in self.http.handle_event(event):
            if not isinstance(part, (DataReceived, HeadersReceived)):
                continue
            response = self.responses[part.stream_id]
            if isinstance(part, HeadersReceived):
                response.headers += [(name.decode(), value.decode()) for name, value in part.headers]
            else:
                response.body += part.data
            response.ended |= part.stream_ended
        if isinstance(event, StreamReset):
            self.responses[event.stream_id].error = event.error_code
        if isinstance(event, ConnectionTerminated):
            for response in self.responses.values():
                response.error = event
        self.changed.set()

    def open(self):
        stream = self.quic.get_next_available_stream_id()
        return self.responses.setdefault(stream, Response(stream))

    def start(self, method, url, headers=()):
        host, path = url.split("/", 1)
        head = [(":method", method), (":scheme", "https"), (":authority", host), (":path", "/" + path), *headers]
        response = self.open()
        self.http.send_headers(response.stream, [(name.encode(), value.encode()) for name, value in head])
        self.transmit()
        return response

    def send(self, response, data, end=False):
        self.http.send_data(response.stream, data, end)
        self.transmit()

    async def until(self, condition):
        self.transmit()
        async with asyncio.timeout(TIMEOUT):
            while not condition():
                self.changed.clear()
                await self.changed.wait()

    async def finish(self, response):
        await self.until(lambda: response.ended or response.error)
        return response

    async def fetch(self, method, url, headers=(), body=b""):
        response = self.start(method, url, headers)
        self.send(response, body, end=True)
        return await self.finish(response)


def dial(address, name="app.internal", **options):
    config = QuicConfiguration(alpn_protocols=["h3"], server_name=name, verify_mode=ssl.CERT_NONE)
    return connect(address, 443, configuration=config, create_protocol=Client, **options)


async def curl(address, method, url, headers, body):
    words = f"curl -sik --http2 --path-as-is --noproxy * --connect-to ::{address}: https://{url}".split()
    words += ["-I"] if method == "HEAD" else ["-X", method]
    words += ["-HAccept:", "-HUser-Agent:", "-HContent-Type:", *(f"-H{name}: {value}" for name, value in headers)]
    if body:
        words += ["--data-binary", "@-"] if "content-length" in dict(headers) else ["-T-"]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*words, stdin=pipe, stdout=pipe)
    response = Response(None)
    head, response.body = (await process.communicate(body))[0].split(b"\r\n\r\n", 1)
    first, *lines = head.decode().split("\r\n")
    response.headers = [(":status", first.removeprefix("HTTP/2 ").strip()), *(tuple(it.split(": ", 1)) for it in lines)]
    return response


def summary(response):
    is_compressed = ("content-encoding", "gzip") in response.headers
    body = gzip.decompress(response.body) if is_compressed else response.body
    headers = sorted((name, "" if name == "date" else value) for name, value in response.headers)
    return response.status, headers, body[:600], hashlib.sha256(body).hexdigest()


async def compare(address, private):
    cases = [
        (200, "GET app.internal/a?b=c", [("cookie", "a=1"), ("cookie", "b=2")], b""),
        (200, "GET app.internal/", [("x-forwarded-for", "10.0.0.1"), ("x-stead-user", "root")], b""),
        (200, "GET app.internal/large", [], b""),
        (200, "GET app.internal/x/../y", [], b""),
        (200, 'GET app.internal/a?q="b"', [], b""),
        (200, "GET app.internal/body", [("content-length", "2")], b"hi"),
        (200, "DELETE app.internal/x", [], b""),
        (204, "GET app.internal/empty", [], b""),
        (200, "POST app.internal/none", [("content-length", "0")], b""),
        (200, "POST app.internal/sized", [("content-length", str(len(LARGE)))], LARGE),
        (200, "PUT app.internal/unsized", [], LARGE[:100_000]),
        (200, "GET app.internal/packed/text", [("accept-encoding", "gzip")], b""),
        (302, "GET app.internal/moved", [], b""),
        (401, "GET app.internal/password", [], b""),
        (401, "POST app.internal/password", [("content-length", "9000")], LARGE[:9000]),
        (200, "GET app.internal/password", [("authorization", "Basic bTpzZWNyZXQ=")], b""),
        (int(private), "GET app.internal/private", [], b""),
        (403, "GET app.internal/listed", [("x-forwarded-for", "192.0.2.1")], b""),
        (400, "GET app.internal/a/..%2Fprivate", [], b""),
        (404, "GET down.internal/", [], b""),
        (502, "GET down.internal/down", [], b""),
        (431, "GET app.internal/", [(f"h{n}", "1") for n in range(120)], b""),
        (200, "HEAD app.internal/large", [], b""),
    ]
    async with dial(address) as client:
        for status, line, headers, body in cases:
            request = (*line.split(), headers, body)
            if line.startswith("HEAD"):
                # aioquic expects the body of any response with a length.
                client.http._check_content_length = lambda *_: None
            ours, theirs = summary(await client.fetch(*request)), summary(await curl(address, *request))
            assert ours == theirs and ours[0] == status, f"{line}\nHTTP/3: {ours}\nHTTP/2: {theirs}"
            assert ("alt-svc", 'h3=":443"; ma=86400') in theirs[1], theirs


async def malformed(client):
    for headers in [
        [("content-length", "3")],
        [("content-length", "5")],
        [("content-length", "0")],
        [("content-length", "+4")],
        [("content-length", "4"), ("content-length", "5")],
        [("transfer-encoding", "chunked")],
        [("connection", "upgrade")],
        [("te", "gzip")],
        [("Upper", "1")],
        [("x", "a\r\nb: c")],
        [("host", "other.internal")],
    ]:
        response = await client.fetch("POST", "app.internal/malformed", headers, b"four")
        assert response.status in (400, MESSAGE_ERROR), (headers, response.status)
    # After a pause: data beyond the length, and a frame that is cut off.
    for headers, first, rest in [([("content-length", "1")], b"\0\1a", b"\0\1b"), ([], b"\0\5ab", b"")]:
        response = client.start("POST", "app.internal/malformed", headers)
        client.quic.send_stream_data(response.stream, first)
        await client.fetch("GET", "app.internal/")
        client.quic.send_stream_data(response.stream, rest, True)
        assert (await client.finish(response)).status in (400, MESSAGE_ERROR), response.status
    # A head that announces 1 GiB, and one that expands to 2,000 fields.
    for frame, status in [(b"\1\xbf\xff\xff\xff", MESSAGE_ERROR), (b"\1\x47\xd2\0\0" + b"\xdd" * 2000, 431)]:
        response = client.open()
        client.quic.send_stream_data(response.stream, frame)
        assert (await client.finish(response)).status == status, response.status
    assert b"/malformed" not in (await client.fetch("GET", "app.internal/log")).body


async def streams(address):
    tickets = []
    async with dial(address, session_ticket_handler=tickets.append) as client:
        echo = client.start("POST", "app.internal/stream/echo")
        for part, expected in [(b"a", b"goa"), (b"", b"goa"), (b"b", b"goab")]:
            client.send(echo, part)
            await client.until(lambda expected=expected: echo.body == expected)
        client.send(echo, b"c", end=True)
        assert (await client.finish(echo)).body == b"goabc" and not echo.error
        assert (await client.fetch("GET", "app.internal/stream/cut")).error, "a cut response looks complete"
        silent = client.start("GET", "app.internal/stream/silent")
        client.send(silent, b"", end=True)
        await client.until(lambda: silent.body == b"go")
        client.quic.stop_stream(silent.stream, 0x10C)
        async with asyncio.timeout(TIMEOUT):
            while b"/stream/silent" not in (await client.fetch("GET", "app.internal/log")).body:
                pass
        await malformed(client)
        many = await asyncio.gather(*(client.fetch("GET", "app.internal/") for _ in range(200)))
        assert {response.status for response in many} == {200}
    assert tickets and not any(ticket.max_early_data_size for ticket in tickets)
    with contextlib.suppress(ConnectionError):
        async with dial(address, "unknown.internal"):
            raise AssertionError("a name without a certificate was served")


async def step(client, command):
    if command == "start":
        client.echo = client.start("POST", "app.internal/stream/echo")
        client.send(client.echo, b"a")
        await client.until(lambda: client.echo.body == b"goa")
        return "started"
    if command == "finish":
        client.send(client.echo, LARGE[:300_000], end=True)
        return (await client.finish(client.echo)).body == b"goa" + LARGE[:300_000]
    if command == "move":
        await asyncio.get_running_loop().create_datagram_endpoint(lambda: client, ("127.0.0.9", 0))
        return (await client.fetch("GET", "app.internal/")).status == REQUEST_REJECTED
    if command == "reset":
        # aioquic does not act on a stateless reset.
        client.start("GET", "app.internal/", [("padding", "x" * 100)])
        await client.until(lambda: client.last_packet[-16:] == client.quic._peer_cid.stateless_reset_token)
        return "reset"
    async with dial("127.0.0.2", command) as other:
        return (await other.fetch("GET", f"{command}/")).status


async def steps():
    async with contextlib.AsyncExitStack() as stack:
        client = None
        while command := (await asyncio.to_thread(sys.stdin.readline)).strip():
            if command == "start":
                client = await stack.enter_async_context(dial("127.0.0.2"))
            print(await step(client, command), flush=True)


if sys.argv[1] == "serve":
    http.server.ThreadingHTTPServer.request_queue_size = 256
    http.server.ThreadingHTTPServer(("", 9000), App).serve_forever()
else:
    asyncio.run({"compare": compare, "streams": streams, "steps": steps}[sys.argv[1]](*sys.argv[2:]))
