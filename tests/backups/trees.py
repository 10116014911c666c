"""A restore of a random tree does exactly what its plan has counted, and its undo returns the tree.

Usage: trees.py DIRECTORY SEED. The app `a` mounts the directory.
"""

import itertools
import json
import os
import random
import shutil
import stat
import subprocess
import sys
from pathlib import Path

ROOT = Path(sys.argv[1])
NAMES = ["a", "b", "c", "with space", ".hidden", os.fsdecode(b"odd\xff")]
ROUNDS = 4


def stead(*arguments):
    return subprocess.run(["stead", *arguments], check=True, stdout=subprocess.PIPE).stdout


def remove(path):
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def mutate(rng, directory, depth):
    for path in (directory / name for name in NAMES):
        action = rng.choice(["keep"] * 5 + ["remove", "file", "file", "link", "directory", "directory", "mode"])
        if action not in ("keep", "mode"):
            remove(path)
        if action == "file":
            path.write_bytes(rng.randbytes(rng.choice([0, 7, 5000])))
        elif action == "link":
            path.symlink_to(f"nowhere{rng.random()}")
        elif action == "directory":
            path.mkdir()
        elif action == "mode" and path.is_file():
            path.chmod(path.stat().st_mode ^ 0o004)
        if depth and path.is_dir():
            mutate(rng, path, depth - 1)


def read():
    """Maps each path to its attributes and content, or to None for a directory."""
    tree = {}
    for parent, directories, files in os.walk(ROOT):
        for path in (Path(parent, name) for name in directories + files):
            meta = path.lstat()
            if stat.S_ISDIR(meta.st_mode):
                tree[path] = None
            else:
                tree[path] = (meta.st_mode, meta.st_mtime_ns, path.readlink() if path.is_symlink() else path.read_bytes())
    return tree


def expected(saved, before, top, only_missing):
    chosen = {path: entry for path, entry in saved.items() if path.is_relative_to(top)}
    if only_missing:
        return {path: entry for path, entry in chosen.items() if not any(map(before.get, path.parents))} | before
    return {path: entry for path, entry in before.items() if not path.is_relative_to(top)} | chosen


def counts(before, after):
    old, new = ({path for path, entry in tree.items() if entry} for tree in (before, after))
    return {"Added": len(new - old), "Changed": sum(before[it] != after[it] for it in old & new), "Removed": len(old - new)}


def assert_tree(wanted):
    found = read()
    wrong = [path for path in found | wanted if found.get(path, 0) != wanted.get(path, 0)]
    assert not wrong, wrong


def check(saved, top, only_missing):
    flags = ["-volume", ROOT] + ["-path", top.name] * (top != ROOT) + ["-missing"] * only_missing
    before = read()
    after = expected(saved, before, top, only_missing)
    [planned] = json.loads(stead("backup", "restore", "-dry-run", "-json", *flags))["Files"]
    print(flags, planned, flush=True)
    assert counts(before, after).items() <= planned.items(), counts(before, after)
    assert_tree(before)
    stead("backup", "restore", "-yes", *flags)
    assert_tree(after)
    if after != before:
        stead("undo", "-yes", "a")
        assert_tree(before)


def main():
    rng, folder = random.Random(sys.argv[2]), ROOT / "folder"
    folder.mkdir()
    for number in range(ROUNDS):
        # With a large unchanged file, a restore replaces single files and not the whole directory.
        (folder / "ballast").write_bytes(bytes(number % 2 * 20_000_000))
        for directory in [ROOT, folder] * 2:
            mutate(rng, directory, 2)
        stead("backup", "run")
        saved = read()
        for top, only_missing in itertools.product([ROOT, folder], [False, True]):
            for directory in (ROOT, folder):
                mutate(rng, directory, 2)
            check(saved, top, only_missing)


main()
