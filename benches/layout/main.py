"""Traces a binary and writes its link order: main.py BINARY MAP OPTIONS_FILE PORTABLE_SCRIPT

Called by run.sh. A Cargo benchmark would compile every crate again, with the features that the tests need.
"""

import sys
import tempfile
from pathlib import Path

import linker_script
from binary import Binary
from tracer import Group, Tracer

NAMESPACES = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]


def main(program: Path, link_map: Path, options: Path, portable: Path) -> None:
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
    write_exact(options, binary, code, data)
    portable.write_text(linker_script.portable(binary, code))


def write_exact(options: Path, binary: Binary, code: dict[int, int], data: dict[int, int]) -> None:
    """Writes a response file for the C compiler, and beside it the files that it names."""
    script, order = options.with_suffix(".ld"), options.with_suffix(".order")
    script.write_text(linker_script.exact(binary, data))
    order.write_text(linker_script.symbol_order(binary, code))
    options.write_text(f'"-T{script}"\n"-Wl,--no-warn-symbol-ordering,--symbol-ordering-file={order}"\n')


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
