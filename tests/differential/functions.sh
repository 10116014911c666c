# shellcheck shell=bash
# The functions that scenarios call. README.md describes them.

status() {
  local code=0
  "$@" >&2 || code=$?
  echo "$*: exit $code"
}

eventually() {
  local deadline=$((SECONDS + 90))
  until "$@" >&2; do
    if ((SECONDS > deadline)); then
      echo "timed out: $*"
      exit 1
    fi
    sleep 0.3
  done
}

prints() { grep -qE -- "$1" <<<"$("${@:2}")"; }

states() { compose "$@" ps --all --format json | jq -r '[.Name, .State, .Health, .ExitCode] | join(" ")' | sort; }

# Like `image`, but only writes $ARCHIVE.
image_archive() {
  local dir id extra=${2:-'{}'}
  dir=$(mktemp -d)
  mkdir -p "$dir"/root/{bin,etc,tmp,root}
  chmod 1777 "$dir/root/tmp"
  cp /bin/busybox "$dir/root/bin"
  chroot "$dir/root" /bin/busybox --install -s /bin
  printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n' >"$dir/root/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$dir/root/etc/group"
  if [ -n "${3:-}" ]; then cp -a "$3/." "$dir/root"; fi
  tar --sort=name --mtime=@1700000000 -C "$dir/root" -cf "$dir/layer.tar" .
  jq -n --arg arch "$(dpkg --print-architecture)" --arg layer "sha256:$(sha256sum <"$dir/layer.tar" | cut -d' ' -f1)" \
    --argjson extra "$extra" '{os: "linux", architecture: $arch, created: "2023-11-14T22:13:20Z", history: [{}],
      config: ({Env: ["PATH=/bin"], Cmd: ["/bin/sh"]} + $extra), rootfs: {type: "layers", diff_ids: [$layer]}}' >"$dir/config"
  id=$(sha256sum <"$dir/config" | cut -d' ' -f1).json
  mv "$dir/config" "$dir/$id"
  printf '[{"Config":"%s","RepoTags":["%s"],"Layers":["layer.tar"]}]' "$id" "$1" >"$dir/manifest.json"
  tar -C "$dir" -cf "$ARCHIVE" "$id" layer.tar manifest.json
  rm -r "$dir"
}

image() {
  image_archive "$@"
  if [ "$ENGINE" != stead ]; then docker load --input "$ARCHIVE"; else stead image load "$ARCHIVE"; fi >&2
}

cgroup_setting() {
  cat "/sys/fs/cgroup/$2$(grep -E "[:,]$2[:,]" "/proc/$1/cgroup" | cut -d: -f3)/$3" ||
    cat "/sys/fs/cgroup$(sed -n 's/^0:://p' "/proc/$1/cgroup")/$4"
}

serve_dns() {
  nsenter --net="$1" python3 "$HARNESS/dns_server.py" "$2" >&2 &
  eventually prints ':53 ' nsenter --net="$1" ss -Hlun
}

start_agent() {
  stead agent -config "$WORK/agent.hcl" -config "$WORK/scenario.hcl" >>"$WORK/engine.log" 2>&1 &
  echo $! >"$WORK/agent.pid"
  eventually prints ready stead node status 2>/dev/null
}

restart_agent() {
  [ "$ENGINE" = stead ] || return 0
  local pid
  pid=$(<"$WORK/agent.pid")
  kill "-$1" "$pid"
  eventually test ! -e "/proc/$pid"
  start_agent
}

on_lan() { nsenter --net=/run/netns/lan "$@"; }

# Loads a stand-in for BuildKit's official image: the same programs at the same paths.
buildkit_image() {
  [ "$ENGINE" = stead ] || return 0
  local dir
  dir=$(mktemp -d)
  chmod 755 "$dir"
  mkdir -p "$dir/usr/bin"
  type -P buildkitd buildctl runc git | xargs cp -t "$dir/usr/bin"
  type -P runc git | xargs -n1 ldd | grep -o '/[^ ]*' | sort -u | xargs cp --parents -t "$dir"
  cp --parents -t "$dir" "$(git --exec-path)"/git-{submodule,sh-setup,sh-i18n}
  image moby/buildkit:v0.35.2 '{"Env": ["PATH=/usr/bin:/bin", "BUILDKIT_SETUP_CGROUPV2_ROOT=1"],
    "Entrypoint": ["buildkitd"], "Volumes": {"/var/lib/buildkit": {}}}' "$dir"
  rm -r "$dir"
}
