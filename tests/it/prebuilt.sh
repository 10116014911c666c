#!/usr/bin/env bash
# Builds the images and programs that the tests share, and prints the path of each. Without arguments, builds all that this
# host can build. Exits with 69 if a named one needs a missing tool or download.
#
# The results go to $STEAD_TEST_PREBUILT, by default target/prebuilt, and are rebuilt when their sources change.
set -euo pipefail
cd "$(dirname "$0")/../.."
declare -A sources=(
  [busybox-image]=/bin/busybox [examples-image]=examples/image.sh [postgres.tar]=tests/postgres-image.sh
  [csi-plugin]=tests/csi-plugin [csi-sanity]=tests/csi-plugin/go.sum
  [go-client]=tests/clients/go [python-nomad]=tests/clients/python/client.py [oidc-provider]="tests/oidc-provider/*.*"
)
root=$(realpath -m "${STEAD_TEST_PREBUILT:-${CARGO_TARGET_DIR:-target}/prebuilt}")
mkdir -p "$root"
umask 022

unavailable() { echo "needs $1" >&2; exit 69; }
need() { command -v "$1" >/dev/null || unavailable "the program \`$1\`"; }
need_root() { [ "$(id -u)" = 0 ] || unavailable root; }

# .ci/lint-scripts uses the same tags, so that Go compiles each package once.
build_go() { # OUT MODULE PACKAGE
  need go
  go -C "$2" list -tags=grpcnotrace -deps "$3" >/dev/null || unavailable "the Go modules of $2"
  CGO_ENABLED=0 go -C "$2" build -buildvcs=false -tags=grpcnotrace -ldflags='-s -w' -o "$1" "$3"
}

# Packs a directory as an OCI layout with the tag `all`, and removes the directory.
pack_image() { # OUT ROOT
  mkdir -p "$2"/{etc,run,tmp}
  chmod 1777 "$2/tmp"
  printf 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n' >"$2/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\nnobody:x:65534:\n' >"$2/etc/group"
  umoci init --layout "$1"
  umoci new --image "$1:all"
  umoci config --image "$1:all" --config.env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  tar --create --file "$2.tar" --directory "$2" --numeric-owner .
  umoci raw add-layer --image "$1:all" "$2.tar"
  rm -r "$2" "$2.tar"
}

# Stands in for the registry images of the jobs in examples/.
build_examples_image() { # OUT
  local files=$1.files full=$1.full layer
  mkdir -p "$files"/var/{log,lib}/nginx
  bash examples/image.sh "$full" all "$files" '[]' busybox-static caddy nginx-light redis-server
  # Every agent unpacks the image, so it omits the large parts that no job uses.
  layer=$(find "$full/blobs" -type f -size +1M)
  tar --extract --file "$layer" --directory "$files" --exclude={'perl*','libperl*',gconv,locale,doc,man}
  rm -r "$full"
  pack_image "$1" "$files"
}

build() { # NAME OUT
  case $1 in
    busybox-image)
      need umoci
      need_root
      install -D /bin/busybox "$2.files/bin/busybox"
      pack_image "$2" "$2.files"
      ;;
    examples-image)
      need umoci
      need mmdebstrap
      need_root
      build_examples_image "$2"
      ;;
    postgres.tar)
      [ -d /usr/lib/postgresql ] || unavailable "the package postgresql"
      need_root
      bash tests/postgres-image.sh "$2"
      ;;
    csi-plugin) build_go "$2" tests/csi-plugin . ;;
    csi-sanity) build_go "$2" tests/csi-plugin github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity ;;
    go-client) build_go "$2" tests/clients/go . ;;
    python-nomad)
      need python3
      python3 -m venv "$2"
      "$2/bin/pip" install --quiet --disable-pip-version-check python-nomad==2.1.0
      ;;
    oidc-provider)
      need npm
      mkdir "$2"
      cp tests/oidc-provider/{package.json,package-lock.json,provider.mjs} "$2"
      (cd "$2" && npm ci --ignore-scripts --no-audit --no-fund --prefer-offline) ||
        unavailable "the npm packages of tests/oidc-provider"
      ;;
  esac
}

if [ $# = 0 ]; then
  for name in "${!sources[@]}"; do bash tests/it/prebuilt.sh "$name" || [ $? = 69 ]; done
fi
for name in "$@"; do
  dir=$root/$name
  # shellcheck disable=SC2086 # A source may be a pattern.
  version=$(find tests/it/prebuilt.sh ${sources[$name]:?prebuilt.sh: unknown name $name} -type f -print0 |
    sort -z | xargs -0 cat | sha256sum | cut -c 1-16)
  if [ ! -e "$dir/$version" ]; then
    (
      flock 9
      if [ -e "$dir/$version" ]; then exit; fi
      rm -rf "$dir"
      mkdir "$dir"
      build "$name" "$dir/$name" >&2 9>&-
      touch "$dir/$version"
    ) 9>"$dir.lock"
  fi
  echo "$dir/$name"
done
