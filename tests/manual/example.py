"""Reads, checks and renews the examples of the manual.

An example is an `sh` block that is followed by a `console` block with its output. A section has at most one. In the output, a line
with only "…" stands for any number of lines. PAGE is a path below docs, without ".md".

  example.py list                   prints "PAGE: HEADING" for each example
  example.py sh|yaml PAGE HEADING   prints the example's commands, or the section's first YAML block
  example.py check PAGE HEADING     prints a diff if the page does not show the output on standard input
  example.py renew PAGE HEADING     applies that diff to the page
"""

import difflib
import re
import sys
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
OMISSION = "…"
SECTION = re.compile(r"^##+ (.*)\n((?:(?!##+ ).*\n)*)", re.MULTILINE)
BODY = r"((?:(?!```).*\n)*)```\n"
EXAMPLE = re.compile(rf"^```sh\n{BODY}\n```console\n{BODY}", re.MULTILINE)
# The parts that differ between two runs, and the column widths that follow from them.
MASKS = [
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
    (r"\b[0-9a-f]{8,}(-[0-9a-f]{4,})*\b|(?<=#link=)\w+", "ID"),
    (r"\b[\d.]+ ([KMG]i)?B\b", "SIZE"),
    (r"\b([\d.]+ ?(ms|[smhd]|min|seconds?))+\b|Less than a second|About a minute", "DURATION"),
    (r"\b[23]\d{4}(?=->)", "PORT"),
    (r"\bv?0\.\d+\.\d+(?![.\d])(?<!0\.0\.\d)", "VERSION"),
    (r"\s+", " "),
]


def masked(lines: list[str]) -> list[str]:
    for pattern, name in MASKS:
        lines = [re.sub(pattern, name, line) for line in lines]
    return lines


def matches(shown: list[str], real: list[str]) -> bool:
    pattern = "".join(r"(?:.*\n)*" if line == OMISSION else re.escape(line) + "\n" for line in masked(shown))
    return re.fullmatch(pattern, "".join(f"{line}\n" for line in masked(real))) is not None


def renewed(shown: list[str], real: list[str]) -> list[str]:
    """Returns the real output, with those omissions whose neighboring lines have not changed."""
    lines = []
    for _, start, end, real_start, real_end in difflib.SequenceMatcher(None, masked(shown), masked(real)).get_opcodes():
        lines += [OMISSION] if shown[start:end] == [OMISSION] else real[real_start:real_end]
    return lines


def list_examples() -> None:
    for path in DOCS.rglob("*.md"):
        heading = ""
        for line in path.read_text().splitlines():
            if line.startswith("##"):
                heading = line.lstrip("# ")
            elif line.strip() == "```console":
                print(f"{path.relative_to(DOCS).with_suffix('')}: {heading}")


def main(action: str, page: str, heading: str) -> None:
    path = DOCS / f"{page}.md"
    text = path.read_text()
    spans = {section[1]: section.span() for section in SECTION.finditer(text)}
    pattern = re.compile(f"```yaml\n{BODY}") if action == "yaml" else EXAMPLE
    found = pattern.search(text, *spans.get(heading, (0, 0)))
    if not found:
        sys.exit(f"{path} has no example under {heading!r}")
    if action in ("sh", "yaml"):
        print(found[1], end="")
        return
    shown = found[2].splitlines()
    real = [line.rstrip() for line in sys.stdin.read().strip("\n").splitlines()]
    if matches(shown, real):
        return
    lines = renewed(shown, real)
    if action == "renew":
        path.write_text(text[: found.start(2)] + "".join(f"{line}\n" for line in lines) + text[found.end(2) :])
    else:
        print(f"{page}: {heading}: the output differs", *difflib.unified_diff(shown, lines, "shown", "real", lineterm=""), sep="\n")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["list"]:
            list_examples()
        case ["sh" | "yaml" | "check" | "renew", _, _]:
            main(*sys.argv[1:])
        case _:
            sys.exit(__doc__)
