#!/usr/bin/env python3
"""Copies the manual, and every file that it links to, into a source directory of mdBook: book.py DIRECTORY URL

Files keep their paths, so relative links stay valid. The table of contents follows docs/README.md.
"""

import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOME = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
CODE = re.compile(r"```.*?```|`[^`]*`", re.DOTALL)
RELATIVE_LINK = re.compile(r"\]\(([^):#\s]+)(?:#[^)]*)?\)")
# The pages in the repository name no address. A comment of this form has the text for a published release.
RELEASE_TEXT = re.compile(r"<!-- in a release: (.*?) -->.*?<!-- end -->", re.DOTALL)


def links(page: Path, text: str) -> Iterator[Path]:
    for link in RELATIVE_LINK.findall(CODE.sub("", text)):
        target = (page.parent / link).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            sys.exit(f"book.py: {page.relative_to(ROOT)} has the broken link {link}")
        yield target


def listing(directory: Path) -> str:
    entries = "".join(f"- [{entry.name}]({entry.name})\n" for entry in sorted(directory.iterdir()) if entry.name[0] != ".")
    return f"# {directory.relative_to(ROOT)}\n\n{entries}"


def copy_reachable(destination: Path, url: str) -> dict[Path, str]:
    """Returns the title of each copied page."""
    titles = {}
    queue = [HOME]
    while queue:
        source = queue.pop(0)
        page = source / "index.md" if source.is_dir() else source
        copy = destination / page.relative_to(ROOT)
        if copy.exists():
            continue
        copy.parent.mkdir(parents=True, exist_ok=True)
        if page.suffix != ".md":
            shutil.copyfile(source, copy)
            continue
        text = listing(source) if source.is_dir() else source.read_text(encoding="utf-8")
        text = RELEASE_TEXT.sub(r"\1", text).replace("$RELEASE_URL", url)
        copy.write_text(text, encoding="utf-8")
        heading = re.search(r"^# (.*)", text, re.MULTILINE)
        titles[page] = heading[1] if heading else page.stem
        queue.extend(links(page, text))
    return titles


def summary(titles: dict[Path, str]) -> Iterator[str]:
    """Turns the index's headings into parts, and its table rows into groups."""
    unlisted = dict(titles)

    def entry(page: Path) -> str:
        return f"[{unlisted.pop(page)}]({page.relative_to(ROOT)})"

    yield from (entry(HOME), entry(INDEX))
    index = INDEX.read_text(encoding="utf-8")
    for line in index[index.index("\n## ") :].splitlines():
        entries = [entry(page) for page in links(INDEX, line) if page in unlisted]
        if line.startswith("## "):
            yield f"\n{line[1:]}\n"
        elif line.startswith("|") and entries:
            yield f"- [{line.split('|')[1].strip()}]()"
            yield from (f"  - {item}" for item in entries)
        else:
            yield from (f"- {item}" for item in entries)
    yield "\n# From the repository\n"
    yield from (f"- {entry(page)}" for page in sorted(unlisted))


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    destination = Path(sys.argv[1])
    titles = copy_reachable(destination, sys.argv[2])
    (destination / "SUMMARY.md").write_text("\n".join(summary(titles)) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
