"""Usage: terminal.py [PROMPT REPLY]... -- COMMAND...

Runs a command on a terminal, types each reply after its prompt, and prints the output and the exit code.
"""

import contextlib
import os
import pty
import signal
import sys

TIMEOUT_SECONDS = 240


def main() -> None:
    separator = sys.argv.index("--")
    dialog, command = sys.argv[1:separator], sys.argv[separator + 1 :]
    pid, terminal = pty.fork()
    if pid == 0:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        os.execvp(command[0], command)
    signal.alarm(TIMEOUT_SECONDS)
    seen = b""
    # A terminal reports its end as an error.
    with contextlib.suppress(OSError):
        while chunk := os.read(terminal, 4096):
            os.write(1, chunk)
            seen += chunk
            if dialog and dialog[0].encode() in seen:
                os.write(terminal, f"{dialog[1]}\n".encode())
                dialog, seen = dialog[2:], b""
    print("exit code", os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    if dialog:
        sys.exit(f"missing prompt: {dialog[0]}")


if __name__ == "__main__":
    main()
