#!/usr/bin/env bash
# Builds images from installed Debian packages, and loads them into the agent at NOMAD_ADDR. Each also contains busybox.
#
#   images.sh busybox|nginx|redis|postgres|prometheus…
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

# Copies programs and their shared libraries into the image.
add_programs() {
  { ldd "$@" || true; } | { grep -o '/[^ ]* (' || true; } | cut -d' ' -f1 | sort -u | xargs cp --parents --dereference -t "$root" "$@"
}

for name in "$@"; do
  root=$work/$name path=/usr/sbin:/usr/bin:/bin user=
  mkdir -p "$root"/{bin,etc,root,tmp}
  chmod 1777 "$root/tmp"
  cp /bin/busybox "$root/bin"
  "$root/bin/busybox" --install "$root/bin"
  printf '%s\n' root:x:0:0::/root:/bin/sh postgres:x:999:999::/tmp:/bin/sh nobody:x:65534:65534::/:/bin/false >"$root/etc/passwd"
  printf '%s\n' root:x:0: postgres:x:999: nogroup:x:65534: >"$root/etc/group"
  case $name in
    busybox) tag=1.35 ;;
    nginx) tag=1.22 && add_programs /usr/sbin/nginx && mkdir -p "$root"/var/{lib,log}/nginx ;;
    redis) tag=7.0 && add_programs /usr/bin/redis-{server,cli} ;;
    prometheus) tag=2.42 && add_programs /usr/bin/prometheus ;;
    postgres)
      home=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -n 1)
      tag=15 path=$home/bin:$path user=999:999
      add_programs "$home"/bin/{postgres,initdb,psql} "$home"/lib/{dict_snowball,plpgsql}.so
      cp --parents --recursive -t "$root" "/usr/share/postgresql/${home##*/}"
      install -d -m 700 -o 999 -g 999 "$root/var/lib/postgresql/data"
      ;;
    *) echo "images.sh: unknown image $name" >&2; exit 2 ;;
  esac
  tar --create --numeric-owner --file "$work/layer.tar" --directory "$root" .
  cat >"$work/config.json" <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "created": "$(date -u +%FT%TZ)",
 "config": {"User": "$user", "Cmd": ["/bin/sh"], "Env": ["PATH=$path"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum "$work/layer.tar" | cut -d' ' -f1)"]}}
END
  config=$(sha256sum "$work/config.json" | cut -d' ' -f1).json
  mv "$work/config.json" "$work/$config"
  echo "[{\"Config\": \"$config\", \"RepoTags\": [\"$name:$tag\"], \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
  tar --create --file "$work/image.tar" --directory "$work" "$config" layer.tar manifest.json
  stead image load "$work/image.tar"
done
