"""A TCP server that holds 20 MiB of memory for each open connection."""

import mmap
import os
import socket
import threading

SESSION_BYTES = 20 << 20


def serve(connection):
    with connection, mmap.mmap(-1, SESSION_BYTES, flags=mmap.MAP_PRIVATE) as memory:
        for offset in range(0, SESSION_BYTES, mmap.PAGESIZE):
            memory[offset] = 1
        connection.sendall(b"+")
        connection.recv(1)


listener = socket.create_server(
    (os.environ["NOMAD_IP_main"], int(os.environ["NOMAD_PORT_main"]))  # noqa: SIM112
)
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],)).start()
