"""Traces a binary and writes its linker scripts: main.py BINARY MAP EXACT_SCRIPT PORTABLE_SCRIPT

Called by run.sh. A Cargo benchmark would compile every crate again, with the features that the tests need.
"""

import sys
import tempfile
from pathlib import Path

import linker_script
from binary import Binary
from tracer import Group, Tracer

NAMESPACES = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]


def main(program: Path, link_map: Path, exact: Path, portable: Path) -> None:
    binary = Binary(program, link_map)
    with tempfile.TemporaryDirectory(prefix="stead-layout-", dir="/var/tmp") as work:
        workload = ["bash", str(Path(__file__).with_name("workload.sh")), str(program), work]
        code = Tracer(binary, Path(work, "phase")).run(NAMESPACES + workload)
    data = binary.constants_of(code)
    for group in Group:
        functions = [it.size for it in binary.functions if code.get(it.address) == group]
        constants = [it.size for it in binary.constants if data.get(it.address) == group]
        if not functions:
            sys.exit(f"the workload ran no function of the group {group.name}")
        print(f"{group.name}: {len(functions)} functions, {sum(functions) // 1000} kB; data {sum(constants) // 1000} kB")
    exact.write_text(linker_script.exact(binary, code, data))
    portable.write_text(linker_script.portable(binary, code))


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
