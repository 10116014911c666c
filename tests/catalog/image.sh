#!/usr/bin/env bash
# Builds an archive for `stead image load` with the real program of a catalog entry, under the entry's image name.
#
#   image.sh ntfy|gitea|syncthing ARCHIVE [PROGRAM]
#
# The image has the user, paths and entry point that the official one documents. Needs root and busybox-static. PROGRAM is by
# default the one from tests/programs.sh.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
app=$1
program=${3:-$(bash "$here/../programs.sh" "$app")}
name=$(sed -n 's/^    image: //p' "$here/../../src/projects/apps/entries/$app.yaml")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
umask 022
mkdir -p "$root"/{bin,etc,tmp}
chmod 1777 "$root/tmp"

# Copies a program with its libraries.
add() {
  cp "$1" "$root/bin"
  { ldd "$root/bin/${1##*/}" 2>/dev/null || true; } | sed -n 's|[^/]*\(/[^ ]*\) (.*|\1|p' | xargs -r cp --parents --dereference -t "$root"
}

add /bin/busybox
for applet in $(busybox --list); do [ -e "$root/bin/$applet" ] || ln -s busybox "$root/bin/$applet"; done
add "$program"
case $app in
  gitea) add /usr/bin/git ;;
  # The program needs the dynamic loader, which `ldd` does not list for it.
  syncthing) add /usr/bin/getconf ;;
esac
config=$(bash "$here/layout.sh" "$app" "$root")

tar --create --numeric-owner --file "$work/layer.tar" --directory "$root" .
cat >"$work/config.json" <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": $config,
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum "$work/layer.tar" | cut -d' ' -f1)"]}}
END
file=$(sha256sum "$work/config.json" | cut -d' ' -f1).json
mv "$work/config.json" "$work/$file"
echo "[{\"Config\": \"$file\", \"RepoTags\": [\"$name\"], \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
tar --create --file "$2" --directory "$work" "$file" layer.tar manifest.json
