"""The input sections of a linked x86-64 binary, from LLD's map, and the references between them."""

import re
import struct
import sys
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

MAP_LINE = re.compile(r" *(\w+) +\w+ +(\w+) +\d+ +(/.*):\((\.(?:text|rodata|data)\..+)\)$")
ARCHIVE = re.compile(r"/(lib\w+[-.])[^/]*\(")
# The ModR/M byte of an operand that is relative to the instruction pointer. A false match only costs memory.
RELATIVE_OPERAND = re.compile(rb"[\x05\x0d\x15\x1d\x25\x2d\x35\x3d](?=(...[\x00-\x1f\xe0-\xff]))", re.DOTALL)
# Larger constants are tables, of which a process reads little or nothing.
MAX_CONSTANT_BYTES = 32 << 10
PT_LOAD = 1


class Section(NamedTuple):
    address: int
    size: int
    file_pattern: str
    name: str


class Binary:
    def __init__(self, path: Path, link_map: Path) -> None:
        self.path = path
        self.memory = load(path.read_bytes())
        sections = sorted(read_map(link_map))
        self.functions = [it for it in sections if it.name.startswith(".text.")]
        self.data = [it for it in sections if not it.name.startswith(".text.")]
        self.constants = [it for it in self.data if it.name.startswith(".rodata.")]
        if not self.functions:
            sys.exit(f"{link_map} lists no functions; hint: link with LLD, the default of rustup's toolchains")

    def constants_of(self, code: Mapping[int, int]) -> dict[int, int]:
        """Returns the first group that refers to each data section, directly or through pointers."""
        starts = [it.address for it in self.data]
        groups: dict[int, int] = {}
        for group, function in sorted((code[it.address], it) for it in self.functions if it.address in code):
            pending = list(self.operands(function))
            while pending:
                address = pending.pop()
                section = self.data[bisect_right(starts, address) - 1]
                if not 0 <= address - section.address < section.size:
                    continue
                if section.address not in groups and section.size <= MAX_CONSTANT_BYTES:
                    groups[section.address] = group
                    if section.name.startswith(".data."):
                        pending += self.pointers(section.address, section.size // 8)
        return groups

    def operands(self, function: Section) -> Iterator[int]:
        for match in RELATIVE_OPERAND.finditer(self.memory, function.address, function.address + function.size):
            address = match.end(1) + int.from_bytes(match[1], "little", signed=True)
            yield address
            # Statics of other crates are reached through the global offset table, which follows the code.
            if self.functions[-1].address < address <= len(self.memory) - 8:
                yield from self.pointers(address, 1)

    def pointers(self, address: int, count: int) -> tuple[int, ...]:
        """With packed relocations, a pointer holds its target's address before the binary is loaded."""
        return struct.unpack_from(f"<{count}Q", self.memory, address)


def load(elf: bytes) -> bytearray:
    """Returns the file's segments, each at its address."""
    table, entry_size, count = struct.unpack_from("<Q14xHH", elf, 32)
    memory = bytearray()
    for index in range(count):
        kind, offset, address, size = struct.unpack_from("<I4xQQ8xQ", elf, table + index * entry_size)
        if kind == PT_LOAD:
            memory += bytes(address - len(memory)) + elf[offset : offset + size]
    return memory


def read_map(path: Path) -> Iterator[Section]:
    with path.open() as lines:
        for match in map(MAP_LINE.match, lines):
            if match and match[2] != "0":
                archive = ARCHIVE.search(match[3])
                pattern = f"*{archive[1]}*:*" if archive else "*deps?stead-*.o"
                yield Section(int(match[1], 16), int(match[2], 16), pattern, match[4])
