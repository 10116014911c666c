#!/usr/bin/python3
"""Stand-in for systemctl on a simulated host.

Manages stead.service, with Type=notify and Restart=always. Any other unit is a shell script in /root/units. A name also
selects the units that start with it and a dash, so that `nomad` can stand for a server and a client.
"""

import contextlib
import os
import select
import shlex
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from types import FrameType

UNIT = Path("/etc/systemd/system/stead.service")
PACKAGED_UNIT = Path("/usr/lib/systemd/system/stead.service")
DROP_INS = Path("/etc/systemd/system/stead.service.d")
MAIN_PID = Path("/run/main.pid")
ENABLED = Path("/etc/stead.enabled")
SUPERVISOR_PID = Path("/run/supervisor.pid")
NOTIFY_SOCKET = Path("/run/notify.sock")
SHUTDOWN = Path("/run/stopping")
LOG = Path("/run/lab/host/agent.log")
OTHER_UNITS = Path("/root/units")
TIMEOUT_SECONDS = 90


def commands(key: str) -> list[list[str]]:
    """Returns the values of a setting in the unit and its drop-ins."""
    files = [UNIT if UNIT.exists() else PACKAGED_UNIT, *sorted(DROP_INS.glob("*.conf"))]
    settings = [line.partition("=") for file in files for line in file.read_text().splitlines()]
    return [shlex.split(value) for name, _, value in settings if name == key]


def supervise() -> None:
    """Runs ExecStart again whenever it exits, until SIGTERM."""
    environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": str(NOTIFY_SOCKET)}
    agent = None

    def terminate(_number: int, _frame: FrameType | None) -> None:
        raise SystemExit

    signal.signal(signal.SIGTERM, terminate)
    try:
        while True:
            try:
                for command in commands("ExecStartPre"):
                    subprocess.run(command, env=environment, cwd="/", check=True)
                agent = subprocess.Popen(commands("ExecStart")[-1], env=environment, cwd="/")
                MAIN_PID.write_text(str(agent.pid))
                agent.wait()
            except (OSError, subprocess.CalledProcessError) as error:
                print(error, flush=True)
            MAIN_PID.write_text("0")
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify, contextlib.suppress(OSError):
                notify.sendto(b"EXITED", str(NOTIFY_SOCKET))
            time.sleep(1)  # RestartSec
    finally:
        if agent:
            agent.terminate()
            agent.wait()
        MAIN_PID.write_text("0")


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
        while b"READY=1" not in (message := notify.recv(4096)):
            if message == b"EXITED":
                sys.exit("Job for stead.service failed.")


def stop(pid_file: Path = SUPERVISOR_PID) -> None:
    if not pid_file.exists():
        return
    process = os.pidfd_open(int(pid_file.read_text()))
    signal.pidfd_send_signal(process, signal.SIGTERM)
    exited, _, _ = select.select([process], [], [], TIMEOUT_SECONDS)
    if not exited:
        sys.exit(f"timed out stopping the process in {pid_file}")
    pid_file.unlink()


def control_other(verb: str, name: str) -> None:
    scripts = sorted([*OTHER_UNITS.glob(name), *OTHER_UNITS.glob(f"{name}-*")])
    if not scripts:
        sys.exit(f"unknown unit {name}")
    for script in scripts:
        pid_file = Path(f"/run/{script.name}.pid")
        if verb == "disable":
            stop(pid_file)
        elif not pid_file.exists():
            with Path(f"/root/{script.name}.log").open("a") as log:
                process = subprocess.Popen(
                    ["sh", script], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
                )
            pid_file.write_text(str(process.pid))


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
            ENABLED.unlink(missing_ok=True)
        case ["is-enabled", "stead"]:
            sys.exit(not ENABLED.exists())
        case ["is-active", "stead"]:
            sys.exit(not SUPERVISOR_PID.exists())
        case [("enable" | "disable") as verb, "--now", *names]:
            for name in names:
                control_other(verb, name)
        case ["show", "-p", "MainPID", "--value", "stead"]:
            print(MAIN_PID.read_text() if MAIN_PID.exists() else 0)
        case ["is-system-running"]:
            print("stopping" if SHUTDOWN.exists() else "running")
        case ["daemon-reload"] | ["stop", "stead-shutdown*.service"]:
            pass
        case other:
            sys.exit(f"unsupported systemctl arguments: {other}")


if __name__ == "__main__":
    main()
