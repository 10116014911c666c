#!/usr/bin/env python3
"""Runs Chromium with the given arguments, but without netlink sockets.

The browser shares the agent's network namespace, where each container adds a link. Chromium watches the links through
netlink, and fails the requests in progress with ERR_NETWORK_CHANGED. Without netlink, it assumes that nothing changes.
"""

import ctypes
import errno
import os
import shutil
import socket
import sys

# From seccomp.h.
SCMP_ACT_ALLOW = 0x7FFF0000
SCMP_ACT_ERRNO = 0x00050000
SCMP_CMP_EQ = 4


class Comparison(ctypes.Structure):
    """A `struct scmp_arg_cmp`."""

    _fields_ = (("arg", ctypes.c_uint), ("op", ctypes.c_int), ("a", ctypes.c_uint64), ("b", ctypes.c_uint64))


def deny_netlink() -> None:
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(library.seccomp_init(SCMP_ACT_ALLOW))
    call = library.seccomp_syscall_resolve_name(b"socket")
    is_netlink = Comparison(0, SCMP_CMP_EQ, socket.AF_NETLINK, 0)
    error = library.seccomp_rule_add_array(rules, SCMP_ACT_ERRNO | errno.EAFNOSUPPORT, call, 1, ctypes.byref(is_netlink))
    if error := error or library.seccomp_load(rules):
        sys.exit(f"failed to load the seccomp filter: {os.strerror(-error)}")


def main() -> None:
    # The headless shell has no browser window to draw, which saves much CPU time.
    program = os.environ.get("CHROMIUM") or shutil.which("chromium-headless-shell") or "chromium"
    deny_netlink()
    os.execvp(program, [program, *sys.argv[1:]])


if __name__ == "__main__":
    main()
