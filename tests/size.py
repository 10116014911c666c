#!/usr/bin/env python3
"""Holds the release binary to its budget, and shows where its bytes come from.

    size.py check [BINARY]    Fails if the binary exceeds the budget. Builds it unless one is given.
    size.py report [MAP]      Prints MB by crate and by kind from LLD's map. Links one unless it is given.

Generic and async code counts towards the crate that compiles it, which may not be the one that defines it.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

# For the x86-64 binary of the release profile, which `cargo install` builds.
BUDGET_MB = 90
MB = 1_000_000
# Smaller crates share one row.
MIN_ROW_BYTES = 200_000
ROOT = Path(__file__).resolve().parent.parent
CARGO_ARGS = ["--locked", "--release", "--bin", "stead"]

INPUT_SECTION = re.compile(r" *(?P<address>\w+) +\w+ +(?P<size>\w+) +\d+ {9}(?P<file>\S.*):\((?P<name>[^()]+)\)$")
CRATE = re.compile(r"(?:^|/)(?:lib)?(\w+)[^/]*$")
# Patterns for section names, which contain the mangled symbol. The first match decides.
KINDS = {
    "unwind": re.compile(r"^\.(eh_frame|gcc_except_table)"),
    "data": re.compile(r"^(?!\.text)"),
    "drop": re.compile(r"drop_in_place"),
    "sort": re.compile(r"slice(4|\.\.)sort"),
    "btree": re.compile(r"collections(5|\.\.)btree"),
    "task": re.compile(r"tokio(7|\.\.)runtime"),
    "serde": re.compile(r"serde"),
    # The body of an async function is a closure too.
    "closure": re.compile(r"\$closure\$|futures_util"),
    "plain": re.compile(r""),
}


def read_map(lines: Iterable[str]) -> dict[str, Counter[str]]:
    """Returns the bytes of each kind by crate, for the sections that a stripped file contains."""
    crates: dict[str, Counter[str]] = defaultdict(Counter)
    for section in filter(None, map(INPUT_SECTION.match, lines)):
        name = section["name"]
        if section["address"] == "0" or name.startswith((".bss", ".tbss", ".debug", ".relro_padding")):
            continue
        crate = CRATE.search(section["file"])
        kind = next(kind for kind, pattern in KINDS.items() if pattern.search(name))
        crates[crate[1] if crate else "(linker)"][kind] += int(section["size"], 16)
    return crates


def report(link_map: Path) -> None:
    with link_map.open() as lines:
        crates = read_map(lines)
    if not crates:
        sys.exit(f"{link_map} lists no sections; hint: link with LLD, the default of rustup's toolchains")
    rows: dict[str, Counter[str]] = defaultdict(Counter)
    for name, kinds in sorted(crates.items(), key=lambda it: -it[1].total()):
        rows[name if kinds.total() >= MIN_ROW_BYTES else "(others)"] += kinds
    rows["(stead's crates)"] = sum((kinds for name, kinds in crates.items() if name.startswith("stead")), Counter())
    rows["(all)"] = sum(crates.values(), Counter())
    print(f"{'MB':24}", *(f"{title:>7}" for title in ["total", *KINDS]))
    for name, kinds in rows.items():
        sizes = [kinds.total(), *(kinds[kind] for kind in KINDS)]
        print(f"{name:24}", *(f"{size / MB:7.2f}" for size in sizes))


def check(binary: Path) -> None:
    size_mb = binary.stat().st_size / MB
    summary = f"{binary} has {size_mb:.2f} MB, and the budget is {BUDGET_MB} MB"
    if size_mb > BUDGET_MB:
        sys.exit(f"{summary}; hint: find the growth with `python3 tests/size.py report`")
    print(summary)


def main() -> None:
    match sys.argv[1:]:
        case ["check", binary]:
            check(Path(binary))
        case ["check"]:
            subprocess.run(["cargo", "build", *CARGO_ARGS], cwd=ROOT, check=True)
            check(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release/stead")
        case ["report", link_map]:
            report(Path(link_map))
        case ["report"]:
            # The new path also makes Cargo link again.
            with tempfile.TemporaryDirectory() as directory:
                path = Path(directory, "stead.map")
                subprocess.run(["cargo", "rustc", *CARGO_ARGS, "--", f"-Clink-arg=-Wl,-Map={path}"], cwd=ROOT, check=True)
                report(path)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"size.py: {error}")
