#!/usr/bin/env bash
# Links a static arm64 program whose GOT is larger than glibc can address, and runs it. Called by tests/arm64.sh.
set -euo pipefail
cd "$(dirname "$0")/../.."
. systemd/cross-arm64.sh
bash tests/packages.sh static-arm64
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

{
  echo '#[link(name = "seccomp", kind = "dylib")] unsafe extern "C" { safe fn seccomp_api_get() -> u32; }'
  echo 'fn main() { seccomp_api_get(); println!("{}", std::env::args().count() as f64 / 2.0); }'
  echo 'std::arch::global_asm!(r#".section .text.got,"axR"'
  for n in $(seq 9000); do printf '.globl s%s\ns%s: ldr x0, [x0, :got_lo12:s%s]\n' "$n" "$n" "$n"; done
  echo '"#);'
} >"$work/main.rs"
# As in src/root/build.rs, the archive is alone in a directory that is searched first.
cp /usr/lib/aarch64-linux-gnu/libseccomp.a "$work"
rustc --edition 2024 --target "$triple" -C target-feature=+crt-static -C "linker=$PWD/systemd/link-static-pie.sh" \
  -L "$work" -o "$work/main" "$work/main.rs"
[ "$(qemu-aarch64 "$work/main")" = 0.5 ]
echo "a static arm64 program with a large GOT runs"
