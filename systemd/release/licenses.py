#!/usr/bin/env python3
"""Writes DIRECTORY/LICENSES.txt: everything that is linked into stead, with its licence texts."""

import argparse
import html
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
TARGETS = {"amd64": "x86_64-unknown-linux-gnu", "arm64": "aarch64-unknown-linux-gnu"}
COMMON = Path("/usr/share/common-licenses")
NOTICE = re.compile(r"^(?!benches/|tests/)(.*/)?((un)?licen[cs]e|copying|copyright|notice)", re.IGNORECASE)
BUNDLED = {"libsqlite3-sys": "SQLite, which is in the public domain", "ring": "parts of BoringSSL", "zstd-sys": "Zstandard"}

INTRODUCTION = """\
Software in stead, and its licences

The static binaries contain everything below. The Debian packages use the host's glibc and OpenSSL.

glibc and libseccomp are covered by the GNU Lesser General Public License. You may modify them,
link stead with your versions, and reverse engineer stead to debug such changes. These files are
published beside the binaries:

  stead-source.tar.gz   the source of stead and of every crate, including those under the MPL
  lgpl-sources.tar      Debian's source packages of glibc and libseccomp, as they were linked

To link again, install your builds of the two packages on Debian 12, unpack stead's source, and run
`bash systemd/build.sh --static`. Omit --static for the binary of the Debian package.

The numbers in brackets refer to the texts after the list.
"""


@dataclass
class Component:
    name: str
    version: str
    licence: str
    texts: list[str]


def output(*command: str) -> str:
    result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"licenses.py: failed to run {' '.join(command)}")
    return result.stdout.strip()


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def standard_texts(package: dict[str, Any], rust_docs: Path) -> list[str]:
    """Returns an attribution and the standard text, for a crate that was published without a licence file."""
    bsd = read(COMMON / "BSD").split("\n\n", 1)[1]
    known = {
        "Apache-2.0": read(COMMON / "Apache-2.0"),
        "MIT": re.sub(r"Copyright \(c\).*\n", "", read(rust_docs / "licenses/MIT.txt")),
        "BSD-3-Clause": bsd.replace("University", "copyright holder").replace("REGENTS", "COPYRIGHT HOLDERS"),
    }
    choices = re.split(r" OR | ?/ ?", package["license"] or "")
    chosen = next((name for name in known if name in choices), None)
    if chosen is None:
        sys.exit(f"licenses.py: failed to find a licence text for {package['name']}\nhint: add its licence to standard_texts")
    sources = Path(package["manifest_path"]).parent.glob("src/**/*.rs")
    holders = {line for file in sources for line in re.findall(r"^// *(Copyright .*)", read(file), re.MULTILINE)}
    authors = ", ".join(package["authors"]) or "its authors"
    return ["\n".join([f"{package['name']}, by {authors}, is used under {chosen}.", *sorted(holders)]), known[chosen]]


def crate(package: dict[str, Any], rust_docs: Path) -> Component:
    directory = Path(package["manifest_path"]).parent
    files = {file for file in directory.rglob("*") if NOTICE.search(str(file.relative_to(directory)))}
    if package["license_file"]:
        files.add(directory / package["license_file"])
    texts = [read(file) for file in sorted(files) if file.is_file() and file.suffix != ".rs"]
    # A symlink that was published as a file holds only a path.
    texts = [text for text in texts if len(text.split()) > 1]
    licence = package["license"] or "see the text"
    if package["name"] in BUNDLED:
        licence += f"; includes {BUNDLED[package['name']]}"
    return Component(package["name"], package["version"], licence, texts or standard_texts(package, rust_docs))


def crates(targets: list[str], rust_docs: Path) -> Iterator[Component]:
    # `cargo metadata` alone would also resolve the features that only tests enable.
    flags = ["--locked", "--package=stead", "--edges=normal", "--prefix=none", *(f"--target={target}" for target in targets)]
    linked = set(re.findall(r"^(\S+) v(\S+)", output("cargo", "tree", *flags), re.MULTILINE))
    platforms = [f"--filter-platform={target}" for target in targets]
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", *platforms))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    for package in (packages[key] for key in sorted(linked)):
        if package["name"] == "stead":
            yield Component("stead", package["version"], package["license"], [read(ROOT / "LICENSE")])
        elif package["source"]:
            yield crate(package, rust_docs)


def c_libraries(architectures: list[str]) -> Iterator[Component]:
    for line in output("bash", "systemd/release/libraries.sh", *architectures).splitlines():
        name, version, licence, path = line.split("\t")
        text = read(Path(path))
        referenced = sorted({COMMON / file for file in re.findall(r"common-licenses/([\w.-]*\w)", text)})
        yield Component(name, version, licence, [text, *(read(file) for file in referenced if file.exists())])


def standard_library(rust_docs: Path) -> Component:
    text = html.unescape(re.sub(r"<[^>]*>", "", read(rust_docs / "COPYRIGHT-library.html")))
    version = output("rustc", "--version").split()[1]
    return Component("Rust standard library", version, "MIT OR Apache-2.0", [re.sub(r"\n\s*\n", "\n\n", text)])


def render(components: list[Component]) -> str:
    """Lists the components, and then each distinct text once."""
    numbers: dict[tuple[str, ...], int] = {}
    rows, sections = [], []
    for component in components:
        references = set()
        for text in component.texts:
            words = tuple(text.split())
            if words not in numbers:
                numbers[words] = len(numbers) + 1
                sections.append(f"\n==== [{numbers[words]}] ====\n\n{text.rstrip()}")
            references.add(numbers[words])
        rows.append(f"{component.name} {component.version}: {component.licence} {sorted(references)}")
    return "\n".join([INTRODUCTION, *rows, *sections, ""])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("architectures", nargs="+", choices=TARGETS)
    args = parser.parse_args()
    rust_docs = Path(output("rustc", "--print=sysroot")) / "share/doc/rust"
    targets = [TARGETS[architecture] for architecture in args.architectures]
    components = [*c_libraries(args.architectures), standard_library(rust_docs), *crates(targets, rust_docs)]
    args.directory.mkdir(parents=True, exist_ok=True)
    (args.directory / "LICENSES.txt").write_text(render(components), encoding="utf-8")


if __name__ == "__main__":
    main()
