"""Echoes UDP on a port, over IPv4 and IPv6 and for the mDNS group, and accepts TCP there.

The datagram `call ADDRESS PORT` makes it connect there with both protocols, and return the reply.
"""

import socket
import sys

port = int(sys.argv[1])
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
udp.bind(("::", port))
for own in ("10.0.0.2", "203.0.113.2"):
    group = socket.inet_aton("224.0.0.251") + socket.inet_aton(own)
    udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
tcp = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
while True:
    data, peer = udp.recvfrom(100)
    if data.startswith(b"call "):
        _, address, number = data.decode().split()
        target = (address, int(number))
        with socket.create_connection(target), socket.socket(type=socket.SOCK_DGRAM) as outgoing:
            outgoing.sendto(b"call", target)
            data = outgoing.recv(100)
    udp.sendto(data, peer)
