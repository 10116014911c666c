#!/usr/bin/env python3
"""Selects tests and checks from tiers.toml, for tests/run.sh and .ci/run.

    tiers.py filter TIER [WORD…]    Reads nextest's list of tests as JSON, and prints a filterset.
    tiers.py checks TIER [WORD…]    Prints the commands to run after the tests, one per line.
    tiers.py programs|prebuilt      Prints the programs or the images that the default tier needs.
    tiers.py areas SECONDS          Reads changed paths, and prints two lines: the affected areas that fit the time, and the others.

TIER and WORD are the arguments of tests/run.sh.
"""

import json
import re
import sys
import tomllib
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
SYSTEM_BINARY = "stead::it"


class Test(NamedTuple):
    binary: str
    name: str
    is_ignored: bool


@dataclass
class Area:
    paths: list[str]
    seconds: int
    tests: list[str] = field(default_factory=list)
    check: str | None = None


CONFIG = tomllib.loads((ROOT / "tests/tiers.toml").read_text(encoding="utf-8"))
AREAS = {name: Area(**area) for name, area in CONFIG["areas"].items()}


def read_tests() -> set[Test]:
    suites = json.load(sys.stdin)["rust-suites"]
    return {Test(binary, name, case["ignored"]) for binary, suite in suites.items() for name, case in suite["testcases"].items()}


def matching(tests: set[Test], patterns: list[str]) -> set[Test]:
    """Returns the tests that match a pattern. Exits if a pattern matches no test."""
    found: set[Test] = set()
    unused = []
    for pattern in patterns:
        binary, _, name = pattern.rpartition(" ")
        matches = {test for test in tests if fnmatchcase(test.name, name) and fnmatchcase(test.binary, binary or SYSTEM_BINARY)}
        found |= matches
        if not matches:
            unused.append(pattern)
    if unused:
        sys.exit("no test matches:\n  " + "\n  ".join(unused) + "\nhint: update tests/tiers.toml or .config/nextest.toml")
    return found


def named_areas(names: list[str]) -> list[Area]:
    """Returns the named areas, or all if there is no name."""
    if unknown := [name for name in names if name not in AREAS]:
        sys.exit(f"invalid area {unknown[0]}: expected one of {', '.join(AREAS)}")
    return [AREAS[name] for name in names or AREAS]


def select(tests: set[Test], tier: str, words: list[str]) -> set[Test]:
    overrides = re.findall(r"test\(#([^)]+)\)", (ROOT / ".config/nextest.toml").read_text(encoding="utf-8"))
    listed = [pattern for area in AREAS.values() for pattern in area.tests]
    matching(tests, [*CONFIG["children"], *listed, *(f"* {name}" for name in overrides)])
    runnable = tests - matching(tests, CONFIG["children"])
    if tier == "default":
        return {test for test in runnable - matching(tests, listed) if not test.is_ignored}
    if tier == "only":
        return runnable & matching(tests, [f"* *{word}*" for word in words])
    if words:
        return runnable & matching(tests, [pattern for area in named_areas(words) for pattern in area.tests])
    return runnable


def filterset(tests: set[Test], selected: set[Test]) -> str:
    """Names the selected tests, or the others if those are fewer: the length of an argument is limited."""
    if 2 * len(selected) > len(tests):
        return f"not ({filterset(tests, tests - selected) or 'none()'})"
    terms = []
    for binary in sorted({test.binary for test in selected}):
        names = "|".join(sorted(test.name for test in selected if test.binary == binary))
        terms.append(f"(binary_id(={binary}) & test(/^({names})$/))")
    return " | ".join(terms)


def affects(path: str, area: Area) -> bool:
    """Returns whether the area names the path, or lists a test that the file contains."""
    module = path.removeprefix("tests/it/").removesuffix(".rs").removesuffix("/mod").replace("/", "::")
    has_test = any(pattern.startswith(f"{module}::") or fnmatchcase(f"{module}::", pattern) for pattern in area.tests)
    return has_test or path.startswith(tuple(area.paths))


def affected_areas(paths: list[str], seconds: int) -> tuple[list[str], list[str]]:
    """Returns those that fit into `seconds`, preferring the most changed files per second, and those that do not."""
    changes = {name: sum(affects(path, area) for path in paths) for name, area in AREAS.items()}
    chosen, left_out = [], []
    for name in sorted(filter(changes.__getitem__, AREAS), key=lambda name: -changes[name] / AREAS[name].seconds):
        if AREAS[name].seconds <= seconds:
            seconds -= AREAS[name].seconds
            chosen.append(name)
        else:
            left_out.append(name)
    return chosen, left_out


def main() -> None:
    match sys.argv[1:]:
        case ["filter", "default" | "full" | "only" as tier, *words]:
            tests = read_tests()
            print(filterset(tests, select(tests, tier, words)))
        case ["checks", "full", *names]:
            sys.stdout.writelines(f"{area.check}\n" for area in named_areas(names) if area.check)
        case ["checks", "default" | "only", *_]:
            pass
        case ["programs" | "prebuilt" as key]:
            print(*CONFIG[key])
        case ["areas", seconds]:
            for names in affected_areas(sys.stdin.read().splitlines(), int(seconds)):
                print(*names)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
