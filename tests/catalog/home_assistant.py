"""Installs the libraries of Home Assistant's default integrations into a directory, as its official image has them.

Home Assistant would otherwise download them at its first start.
"""

import importlib
import json
import re
import subprocess
import sys
from pathlib import Path

from homeassistant.const import Platform

TARGET = Path(sys.argv[1])
PACKAGE = TARGET / "homeassistant"


def default_manifests() -> dict[str, dict]:
    """Returns the manifests by domain. `bootstrap` is read as text, because importing it needs the libraries."""
    bootstrap = (PACKAGE / "bootstrap.py").read_text(encoding="utf-8")
    defaults = bootstrap.split("\nDEFAULT_INTEGRATIONS = {")[1].split("\n}")[0]
    pending = ["default_config", "isal", *Platform, *re.findall(r'"(\w+)"', defaults)]
    manifests = {}
    while pending:
        domain = pending.pop()
        if domain not in manifests:
            manifest = manifests[domain] = json.loads((PACKAGE / "components" / domain / "manifest.json").read_bytes())
            pending += manifest.get("dependencies", []) + manifest.get("after_dependencies", [])
    return manifests


def main() -> None:
    manifests = default_manifests()
    requirements = {requirement for manifest in manifests.values() for requirement in manifest.get("requirements", [])}
    options = ["--python", sys.executable, "--target", TARGET, "--constraint", PACKAGE / "package_constraints.txt"]
    subprocess.run(["uv", "pip", "install", "--quiet", "--native-tls", *options, *requirements], check=True)

    # Writes the bytecode once, instead of in each new container.
    importlib.invalidate_caches()
    importlib.import_module("homeassistant.bootstrap")
    for domain in manifests:
        importlib.import_module(f"homeassistant.components.{domain}")


if __name__ == "__main__":
    main()
