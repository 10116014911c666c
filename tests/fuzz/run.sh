#!/usr/bin/env bash
# Fuzzes one target with libFuzzer, on the stable compiler: run.sh jobspec|api|dns|host_files|registry|template|text|unpack [SECONDS]
# The corpus is stored in $STEAD_FUZZ_DIR (default target/fuzz), and failing inputs below its found/.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$1 seconds=${2:-600}
dir=$(realpath -m "${STEAD_FUZZ_DIR:-target/fuzz}")
conformance=${STEAD_CONFORMANCE:-../shared/conformance}
corpus=$dir/corpus/$target found=$dir/found/$target words=$dir/$target.dict
mkdir -p "$corpus" "$found"

# Seed layers in each tar format, with every entry type that the unpacker treats specially.
layers() {
  local tree; tree=$(mktemp -d)
  (
    cd "$tree"
    mkdir -p bin etc/deep/er var && echo hello >bin/sh && ln bin/sh bin/ash && ln -s /etc/../bin/sh bin/link
    touch etc/.wh.gone etc/deep/.wh..wh..opq && truncate -s 20K var/sparse && echo end >>var/sparse
    mkfifo var/pipe && echo long >"var/$(printf 'n%.0s' {1..150})" && setfattr -n user.note -v kept bin/sh 2>/dev/null || true
    for format in ustar pax gnu v7; do
      tar --format=$format --xattrs -cf "$corpus/$format" . 2>/dev/null || true
      tar --format=$format -S -cf "$corpus/$format-sparse" var 2>/dev/null || true
    done
    gzip -kc "$corpus/gnu" >"$corpus/gnu.gz"
    zstd -qc "$corpus/pax" >"$corpus/pax.zst" 2>/dev/null || true
  )
  rm -r "$tree"
}

# Seed DNS queries for local and foreign names, with and without EDNS.
questions() {
  local name label kind labels
  for name in web.default.service.stead web.service.stead c0000207.addr.stead stead example.com; do
    labels=
    for label in ${name//./ }; do labels+=$(printf '\\x%02x%s' ${#label} "$label"); done
    for kind in 01 1c 21 06 ff; do
      printf "\\x12\\x34\\x01\\0\\0\\x01\\0\\0\\0\\0\\0\\0$labels\\0\\0\\x$kind\\0\\x01" >"$corpus/$name-$kind"
      printf "\\x12\\x34\\x01\\0\\0\\x01\\0\\0\\0\\0\\0\\x01$labels\\0\\0\\x$kind\\0\\x01\\0\\0\\x29\\x04\\xd0\\0\\0\\0\\0\\0\\0" \
        >"$corpus/$name-$kind-edns"
    done
  done
}

# Every template whose result was recorded.
templates() {
  python3 - "$conformance/oracle" "$corpus" <<'END'
import json, pathlib, sys
oracle, corpus = map(pathlib.Path, sys.argv[1:])
for table in oracle.glob("*.json"):
    cases = json.loads(table.read_text())
    for number, case in enumerate(cases.get("cases", []) if isinstance(cases, dict) else []):
        if isinstance(case, dict) and isinstance(case.get("template"), str):
            (corpus / f"{table.stem}-{number}").write_text(case["template"])
END
}

# The tags of each service that is compared with Traefik, and one tag of our own.
route_tags() {
  awk -v corpus="$corpus" '
    /^service / { file = corpus "/tags-" $2; print "traefik.enable=true" >file }
    /^  / { print "traefik." ($1 ~ /^tcp/ ? "" : "http.") substr($0, 3) >file }' tests/it/ingress/oracle.txt
  printf '%s\n' 'ingress=a.example.com,*.example.org/app strip sticky login=ops scheme=h2c' ingress.private >"$corpus/tags-own"
}

# One seed for each format, after the byte that selects it.
host_files() {
  printf '\0%s\n' 'cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices: [{name: "0", containerEdits: {deviceNodes: [{path: /dev/a, hostPath: /dev/b, permissions: rw}], additionalGids: [44]}}]
containerEdits:
  env: [A=b]
  mounts: [{hostPath: /a, containerPath: /b, type: bind, options: [ro]}]
  hooks: [{hookName: createContainer, path: /nvidia-ctk, args: [nvidia-ctk, hook, create-symlinks, --link, "a::/b"]}]' >"$corpus/cdi"
  { printf '\003'; cat /etc/ld.so.cache; } >"$corpus/ld-cache"
  # A payload of the usage history: one source, and its row with CPU and memory.
  printf '\006\074\017\0\001\001x\001t\001a\001b\0\001g\0\001\001\0\0\003\003\005\007' >"$corpus/usage"
}

case $target in
  jobspec) find examples src/jobs/jobspec tests "$conformance/jobspec" -name '*.hcl' -exec cp -t "$corpus" {} + || true ;;
  api) find "$conformance/jobspec" "$conformance/plan" -name '*.json' -size -64k -exec cp --backup=numbered -t "$corpus" {} + || true ;;
  dns) questions ;;
  host_files) host_files ;;
  registry) echo '{"auths":{"docker.io":{"auth":"dTpw"}},"credHelpers":{"a":"b"},"credsStore":"c"}' >"$corpus/config" ;;
  template) templates ;;
  text)
    find tests/it/compose/fixtures -name '*.yaml' -exec cp --backup=numbered -t "$corpus" {} +
    route_tags
    printf '\xef\xbb\xbf# note\r\nexport A="\\u00e9" # note\r\nB=x\r\n' >"$corpus/env" ;;
  unpack) layers ;;
esac
# Build a dictionary of the most frequent words in the seeds.
cat "$corpus"/* | grep -aoE '[A-Za-z_]{3,24}' | sort | uniq -c | sort -rn | awk 'NR <= 800 { print "\"" $2 "\"" }' >"$words"

RUSTC_WRAPPER=$PWD/tests/fuzz/rustc.sh CARGO_TARGET_DIR=$dir/build cargo build -p stead-fuzz --features libfuzzer --bin fuzz
# Unpacked files are small and short-lived, so tmpfs is many times faster than a disk.
memory=$(mktemp -d /dev/shm/stead-fuzz-XXXXXX)
trap 'rm -rf "$memory"' EXIT
# libFuzzer itself is not optimized, and its entropic schedule would take most of the time of a large target.
STEAD_FUZZ_TARGET=$target TMPDIR=$memory "$dir/build/debug/fuzz" -max_total_time="$seconds" -timeout=10 -report_slow_units=2 -rss_limit_mb=2048 \
  -entropic=0 -max_len=65536 -dict="$words" -artifact_prefix="$found/" -print_final_stats=1 "$corpus"
