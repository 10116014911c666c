#!/usr/bin/env python3
"""Merges the rustdoc JSON of several crates into one crate that has each of them as a module.

    merge.py FILE… >OUTPUT

cargo-semver-checks reads one crate, and reports an item that is re-exported from another crate as missing. In the merged
crate, such a re-export is local. An item may therefore move between crates, and is still checked at its released path.

A crate or module whose header declares it internal is left out, except for the items that others re-export.
"""

import json
import re
import sys
from pathlib import Path
from typing import Any

NAME = "workspace"
# The keys whose value is the ID of an item or a list of such IDs.
ID_KEYS = {"id", "items", "impls", "implementations", "variants", "fields", "tuple", "parent"}
INTERNAL = re.compile(r"no\s+stable\s+API|This\s+crate\s+is\s+internal")

# An item's kind and the path of its definition, which is the same in every crate's output.
Definition = tuple[str, ...]


def definition(summary: Any) -> Definition:
    return (summary["kind"], *summary["path"])


class Merger:
    def __init__(self, crates: list[Any]) -> None:
        self.crates = crates
        self.definitions = {
            definition(summary): (number, int(old))
            for number, crate in enumerate(crates)
            for old, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        # The new root has the ID 0.
        self.ids: dict[tuple[int, int], int] = {}
        self.pending: list[tuple[int, int]] = []
        self.external_ids: dict[str, int] = {}
        self.external_crates: dict[int, Any] = {}

    def new_id(self, number: int, old: int) -> int:
        """Returns the merged ID of an item of crate `number`, and queues the item to be copied."""
        key = (number, old)
        summary = self.crates[number]["paths"].get(str(old))
        if summary and summary["crate_id"] != 0:
            key = self.definitions.setdefault(definition(summary), key)
        if key not in self.ids:
            self.ids[key] = len(self.ids) + 1
            self.pending.append(key)
        return self.ids[key]

    def new_crate_id(self, number: int, old: int) -> int:
        if old == 0:
            return 0
        external = self.crates[number]["external_crates"][str(old)]
        new = self.external_ids.setdefault(external["name"], len(self.external_ids) + 1)
        self.external_crates[new] = external
        return new

    def is_blanket_impl(self, number: int, old: int) -> bool:
        item = self.crates[number]["index"].get(str(old))
        return bool(item and item["inner"]["impl"]["blanket_impl"])

    def is_internal(self, number: int, old: int) -> bool:
        item = self.crates[number]["index"].get(str(old))
        return bool(item and "module" in item["inner"] and INTERNAL.search(item["docs"] or ""))

    def copy(self, number: int, value: Any, key: str = "") -> Any:
        """Copies JSON with new IDs. Omits documentation and blanket implementations, which no check reads."""
        if key == "docs":
            return None
        if key == "links":
            return {}
        if isinstance(value, dict):
            return {name: self.copy(number, inner, name) for name, inner in value.items()}
        if isinstance(value, list):
            if key in ("impls", "implementations"):
                value = [old for old in value if not self.is_blanket_impl(number, old)]
            if key == "items":
                value = [old for old in value if not self.is_internal(number, old)]
            return [self.copy(number, inner, key) for inner in value]
        if type(value) is int and key in ID_KEYS:
            return self.new_id(number, value)
        return self.new_crate_id(number, value) if key == "crate_id" else value

    def merge(self) -> Any:
        roots = [(number, crate["root"]) for number, crate in enumerate(self.crates)]
        modules = [self.new_id(*root) for root in roots if not self.is_internal(*root)]
        # cargo-semver-checks needs this trait even if no item names it.
        for number, crate in enumerate(self.crates):
            for old, summary in crate["paths"].items():
                if definition(summary) == ("trait", "core", "marker", "Sized"):
                    self.new_id(number, int(old))
        index: dict[int, Any] = {}
        paths: dict[int, Any] = {}
        while self.pending:
            number, item = key = self.pending.pop()
            for table, merged in (("index", index), ("paths", paths)):
                if entry := self.crates[number][table].get(str(item)):
                    merged[self.ids[key]] = self.copy(number, entry)
        for summary in paths.values():
            if summary["crate_id"] == 0:
                summary["path"].insert(0, NAME)
        for module in modules:
            index[module]["inner"]["module"]["is_crate"] = False
        root = {"module": {"is_crate": True, "is_stripped": False, "items": modules}}
        index[0] = index[modules[0]] | {"id": 0, "name": NAME, "attrs": [], "inner": root}
        paths[0] = {"crate_id": 0, "path": [NAME], "kind": "module"}
        return self.crates[0] | {"root": 0, "index": index, "paths": paths, "external_crates": self.external_crates}


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.stdout.write(json.dumps(Merger([json.loads(Path(path).read_bytes()) for path in sys.argv[1:]]).merge()))


if __name__ == "__main__":
    main()
