"""Records which functions of a binary run, with one breakpoint at the start of each. x86-64 only."""

import ctypes
import os
import signal
import sys
from contextlib import suppress
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

from binary import Binary

PEEK_USER, POKE_USER, CONTINUE, SEIZE = 3, 6, 7, 0x4206
# PTRACE_O_TRACEFORK, TRACEVFORK, TRACECLONE, TRACEEXEC and EXITKILL.
OPTIONS = 0x10001E
EVENT_EXEC = 4
WAIT_ALL = 0x40000000
RIP_OFFSET = 128
INT3 = 0xCC

ptrace = ctypes.CDLL(None, use_errno=True).ptrace
ptrace.argtypes = [ctypes.c_long] * 4
ptrace.restype = ctypes.c_long


class Group(IntEnum):
    """The parts of the binary, in their order. A function belongs to the first one that uses it."""

    IDLE = 0
    START = 1
    TASKS = 2
    SHIM = 3
    APPS = 4
    PROXY = 5


# The long-running processes by their first argument. An agent's group is the workload's current phase.
VERBS = {b"agent": None, b"__shim": Group.SHIM, b"__isolation": Group.SHIM, b"__ingress": Group.PROXY}


class Process(NamedTuple):
    base: int
    group: Group | None


class Tracer:
    def __init__(self, binary: Binary, phase_file: Path) -> None:
        self.binary = binary
        self.phase_file = phase_file
        self.phase: int = Group.START
        self.agent = 0
        self.threads: dict[int, Process] = {}
        self.groups: dict[int, int] = {}

    def run(self, command: list[str]) -> dict[int, int]:
        """Traces the descendants of a command, and returns the group of each function that ran, by address."""
        reader, writer = os.pipe()
        root = os.fork()
        if root == 0:
            os.read(reader, 1)
            os.execvp(command[0], command)
        if ptrace(SEIZE, root, 0, OPTIONS) != 0:
            os.kill(root, signal.SIGKILL)
            sys.exit(f"failed to trace the workload: {os.strerror(ctypes.get_errno())}")
        os.write(writer, b"\n")
        while True:
            pid, status = os.waitpid(-1, WAIT_ALL)
            if os.WIFSTOPPED(status):
                self.resume(pid, os.WSTOPSIG(status), status >> 16)
            elif pid != root:
                self.threads.pop(pid, None)
            elif status == 0:
                return self.groups
            else:
                sys.exit("the workload failed")

    def resume(self, pid: int, stop_signal: int, event: int) -> None:
        # The process may have been killed meanwhile.
        with suppress(FileNotFoundError, ProcessLookupError):
            if event == EVENT_EXEC:
                self.on_exec(pid)
            elif not event and stop_signal == signal.SIGTRAP:
                self.on_breakpoint(pid)
        ptrace(CONTINUE, pid, 0, 0 if event or stop_signal == signal.SIGTRAP else stop_signal)

    def on_exec(self, pid: int) -> None:
        self.threads.pop(pid, None)
        if self.binary.path.samefile(f"/proc/{pid}/exe") and verb(pid) in VERBS:
            if verb(pid) == b"agent":
                self.agent = pid
            self.set_breakpoints(pid)
        elif name := self.phase_file.read_text().strip():
            self.phase_file.unlink()
            self.phase = len(Group) if name == "STOP" else Group[name]
            if self.phase == Group.IDLE:
                self.set_breakpoints(self.agent)

    def set_breakpoints(self, pid: int) -> None:
        """Sets a breakpoint on each function that this process could move to an earlier group."""
        base, group = self.process(pid)
        first = self.binary.functions[0].address
        code = self.binary.memory[first : self.binary.functions[-1].address + 1]
        for function in self.binary.functions:
            if self.groups.get(function.address, len(Group)) > (group or self.phase):
                code[function.address - first] = INT3
        write(pid, base + first, code)

    def on_breakpoint(self, pid: int) -> None:
        base, group = self.process(pid)
        address = ptrace(PEEK_USER, pid, RIP_OFFSET, 0) - 1 - base
        if ptrace(POKE_USER, pid, RIP_OFFSET, base + address) == 0:
            self.groups[address] = min(self.groups.get(address, len(Group)), group or self.phase)
            write(pid, base + address, self.binary.memory[address : address + 1])

    def process(self, pid: int) -> Process:
        if pid not in self.threads:
            # The kernel maps a dynamic binary below everything else.
            base = Path(f"/proc/{pid}/maps").read_text().partition("-")[0] or "0"
            self.threads[pid] = Process(int(base, 16), VERBS.get(verb(pid), Group.SHIM))
        return self.threads[pid]


def verb(pid: int) -> bytes:
    return (Path(f"/proc/{pid}/cmdline").read_bytes() + b"\0").split(b"\0")[1]


def write(pid: int, address: int, data: bytearray) -> None:
    with open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
        os.pwrite(memory.fileno(), data, address)
