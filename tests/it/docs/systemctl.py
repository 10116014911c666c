#!/usr/bin/python3
"""Stand-in for systemctl on a simulated host. Manages only stead.service, with Type=notify and Restart=always."""

import os
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from types import FrameType

UNIT = Path("/etc/systemd/system/stead.service")
ENABLED = Path("/etc/stead.enabled")
SUPERVISOR_PID = Path("/run/supervisor.pid")
NOTIFY_SOCKET = Path("/run/notify.sock")
LOG = Path("/run/lab/host/agent.log")
TIMEOUT_SECONDS = 90


def supervise() -> None:
    """Runs ExecStart again whenever it exits, until SIGTERM."""
    command = UNIT.read_text().split("ExecStart=")[1].splitlines()[0].split()
    environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": str(NOTIFY_SOCKET)}
    agent = None

    def terminate(_number: int, _frame: FrameType | None) -> None:
        raise SystemExit

    signal.signal(signal.SIGTERM, terminate)
    try:
        while True:
            agent = subprocess.Popen(command, env=environment, cwd="/")
            agent.wait()
            time.sleep(1)  # RestartSec
    finally:
        if agent:
            agent.terminate()
            agent.wait()


def start() -> None:
    if SUPERVISOR_PID.exists():
        return
    NOTIFY_SOCKET.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify, LOG.open("a") as log:
        notify.bind(str(NOTIFY_SOCKET))
        notify.settimeout(TIMEOUT_SECONDS)
        supervisor = subprocess.Popen(
            [__file__, "supervise"], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
        SUPERVISOR_PID.write_text(str(supervisor.pid))
        while b"READY=1" not in notify.recv(4096):
            pass


def stop() -> None:
    if not SUPERVISOR_PID.exists():
        return
    supervisor = os.pidfd_open(int(SUPERVISOR_PID.read_text()))
    signal.pidfd_send_signal(supervisor, signal.SIGTERM)
    exited, _, _ = select.select([supervisor], [], [], TIMEOUT_SECONDS)
    if not exited:
        sys.exit("timed out stopping stead.service")
    SUPERVISOR_PID.unlink()


def main() -> None:
    match [word for word in sys.argv[1:] if word != "--quiet"]:
        case ["supervise"]:
            supervise()
        case ["start", "stead"]:
            start()
        case ["stop", "stead"]:
            stop()
        case ["restart", "stead"]:
            stop()
            start()
        case ["enable", "stead"]:
            ENABLED.touch()
        case ["disable", "stead"]:
            ENABLED.unlink()
        case ["is-enabled", "stead"]:
            sys.exit(not ENABLED.exists())
        case ["is-active", "stead"]:
            sys.exit(not SUPERVISOR_PID.exists())
        case ["is-system-running"]:
            print("running")
        case ["daemon-reload"]:
            pass
        case other:
            sys.exit(f"unsupported systemctl arguments: {other}")


if __name__ == "__main__":
    main()
