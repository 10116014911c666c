"""Real gRPC and WebSocket peers for the proxy's tests.

`serve` runs an HTTP server on port 9000, gRPC on 9001 and WebSocket on 9002.
`call PORT CA_FILE` calls the last two through the proxy, with TLS.
"""

import asyncio
import http.server
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import websockets


class Echo(http.server.BaseHTTPRequestHandler):
    """Responds with the request's head and body, or at `/events` with one event and silence."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        if self.path == "/events":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: one\n\n")
            return
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = f"{self.requestline}\n{self.headers}".encode() + body
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    do_POST = do_GET


def chat(requests, context):
    for request in requests:
        yield request.upper()
    context.set_trailing_metadata([("total", "done")])


def fail(_request, context):
    context.abort(grpc.StatusCode.NOT_FOUND, "no such photo")


async def echo(socket):
    async for message in socket:
        await socket.send(message)


async def serve():
    http.server.ThreadingHTTPServer.request_queue_size = 128
    web = http.server.ThreadingHTTPServer(("127.0.0.1", 9000), Echo)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    methods = {
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
        "Fail": grpc.unary_unary_rpc_method_handler(fail),
    }
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("t", methods)])
    server.add_insecure_port("127.0.0.1:9001")
    server.start()
    async with websockets.serve(echo, "127.0.0.1", 9002, compression=None):
        await asyncio.Future()


def call_grpc(port, ca_file):
    credentials = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
    options = [("grpc.ssl_target_name_override", "a.test")]
    with grpc.secure_channel(f"ipv4:127.0.0.1:{port}", credentials, options) as channel:
        answered = threading.Event()

        def requests():
            yield b"one"
            # The stream works in both directions at once.
            answered.wait(20)
            yield b"x" * 3_000_000

        responses = channel.stream_stream("/t/Chat")(requests(), timeout=15)
        print(next(responses).decode())
        answered.set()
        print([len(response) for response in responses], responses.trailing_metadata()[0][1])
        error = channel.unary_unary("/t/Fail").future(b"", timeout=15).exception()
        print(error.code().name, error.details())


async def call_websocket(port, ca_file):
    context = ssl.create_default_context(cafile=ca_file)
    url = f"wss://a.test:{port}/socket"
    async with websockets.connect(url, ssl=context, host="127.0.0.1", server_hostname="a.test") as socket:
        await socket.send("w" * 500_000)
        print(len(await socket.recv()))
    print(socket.close_code)


if sys.argv[1] == "serve":
    asyncio.run(serve())
else:
    call_grpc(*sys.argv[2:])
    asyncio.run(call_websocket(*sys.argv[2:]))
