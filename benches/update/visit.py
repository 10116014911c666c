#!/usr/bin/env python3
"""Usage: visit.py URL HOST FILE

Requests the URL every 10 ms. Creates FILE after the first response, and prints a summary once that is deleted.
"""

import socket
import ssl
import sys
import time
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import urlsplit

TIMEOUT_SECONDS = 60


def fetch(url: str, host: str, context: ssl.SSLContext) -> str | None:
    """Returns the body of a successful response."""
    parts = urlsplit(url)
    connection = HTTPConnection(host)
    try:
        connection.sock = socket.create_connection((parts.hostname, parts.port or 443), TIMEOUT_SECONDS)
        if parts.scheme == "https":
            connection.sock = context.wrap_socket(connection.sock, server_hostname=host)
        connection.request("GET", "/")
        response = connection.getresponse()
        return response.read().decode().strip() if response.status == 200 else None
    except (OSError, HTTPException):
        return None
    finally:
        connection.close()


def main(url: str, host: str, flag: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The certificate is from the agent's own authority.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    while (version := fetch(url, host, context)) is None:
        time.sleep(0.1)
    flag.touch()
    last, longest, failed = time.monotonic(), 0.0, 0
    while flag.exists():
        body = fetch(url, host, context)
        longest = max(longest, time.monotonic() - last)
        if body is None:
            failed += 1
        else:
            version, last = body, time.monotonic()
        time.sleep(0.01)
    print(f"version {version}, longest wait {longest * 1000:.0f} ms, {failed} failed requests")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
