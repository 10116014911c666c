#!/usr/bin/env bash
# Checks the two binaries of an architecture, and adds them to a release: binaries.sh DIRECTORY ARCHITECTURE STATIC DYNAMIC
#
# The Debian package has the dynamic binary, which can load NVIDIA's library, and the list that licenses.py wrote to DIRECTORY.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# = 4 ] || usage
out=$(realpath "$1") architecture=$2 static=$(realpath -e "$3") dynamic=$(realpath -e "$4")
machine=$(machine_of "$architecture")
# The oldest glibc that package.sh declares.
glibc=GLIBC_2.36

emulator=()
if [ "$machine" != "$(uname -m)" ]; then emulator=("qemu-$machine"); fi
for binary in "$static" "$dynamic"; do
  readelf --file-header "$binary" | grep -i "Machine:.*${machine/_/-}" >/dev/null || fail "$binary is not built for $architecture"
  version=$("${emulator[@]}" "$binary" version)
  [ "$version" = "stead v$(source_version)" ] || fail "$binary is $version, but the checkout is $(source_version)" "build it again"
done

libraries() { readelf --dynamic "$1" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'; }
[ -z "$(libraries "$static")" ] || fail "$static is not statically linked" "build it with systemd/build.sh --static"
[ -n "$(libraries "$dynamic")" ] || fail "$dynamic is not dynamically linked" "build it with systemd/build.sh"
if undeclared=$(libraries "$dynamic" | grep -Ev '^(libc|libm|libgcc_s|ld-linux.*)\.so'); then
  fail "$dynamic needs $undeclared, on which the package does not depend" "build it on Debian 12"
fi
needed=$({ echo $glibc; readelf --version-info "$dynamic"; } | grep -o 'GLIBC_[0-9][0-9.]*' | sort -V | tail -n 1)
[ "$needed" = $glibc ] || fail "$dynamic needs $needed, which Debian 12 lacks" "build it on Debian 12"
[ -s "$out/LICENSES.txt" ] || fail "$out has no LICENSES.txt" "run licenses.py first"

install -m 755 "$static" "$out/stead-linux-$architecture"
bash "$root/systemd/package.sh" "$dynamic" "$out" "$out/LICENSES.txt"
