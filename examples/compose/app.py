"""A guestbook. PostgreSQL stores the entries, and Redis counts the visits."""

import html
import os
import signal
import sys
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

import psycopg2
import redis

MAX_FORM_BYTES = 4096
PAGE = """<!doctype html>
<meta charset="utf-8">
<title>{title}</title>
<h1>{title}</h1>
<p>Visit {visits}</p>
<form method="post"><input name="text" aria-label="Message" required> <button>Sign</button></form>
<ul>{entries}</ul>
"""

cache = redis.Redis.from_url(os.environ["REDIS_URL"])


class Database:
    """One connection for all threads, which is opened again after it was lost."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.connection = None

    def query(self, statement: str, *values: str) -> list[tuple]:
        with self.lock:
            if self.connection is None or self.connection.closed:
                self.connection = psycopg2.connect(os.environ["DATABASE_URL"])
                self.connection.autocommit = True
            with self.connection.cursor() as cursor:
                cursor.execute(statement, values)
                return cursor.fetchall() if cursor.description else []


database = Database()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        rows = database.query("SELECT text FROM entries ORDER BY id DESC LIMIT 50")
        if self.path == "/health":
            cache.ping()
            self.respond(HTTPStatus.OK, "ok\n")
            return
        entries = "".join(f"<li>{html.escape(text)}</li>" for (text,) in rows)
        title = html.escape(os.environ["TITLE"])
        self.respond(HTTPStatus.OK, PAGE.format(title=title, visits=cache.incr("visits"), entries=entries))

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > MAX_FORM_BYTES:
            self.send_error(HTTPStatus.BAD_REQUEST)
            return
        for text in parse_qs(self.rfile.read(int(length)).decode(errors="replace")).get("text", []):
            database.query("INSERT INTO entries (text) VALUES (%s)", text.replace("\0", ""))
            print("signed the guestbook", flush=True)
        self.respond(HTTPStatus.SEE_OTHER, "")

    def respond(self, status: HTTPStatus, text: str) -> None:
        body = text.encode()
        self.send_response_only(status)
        if status == HTTPStatus.SEE_OTHER:
            self.send_header("Location", "/")
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    request_queue_size = 128


if __name__ == "__main__":
    # The first process of a container has no default action for SIGTERM.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    database.query("CREATE TABLE IF NOT EXISTS entries (id serial PRIMARY KEY, text text NOT NULL)")
    server = Server(("", 8000), Handler)
    print("listening on port 8000", flush=True)
    server.serve_forever()
