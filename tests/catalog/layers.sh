#!/usr/bin/env bash
# Installs the real program of a catalog entry, and writes it as uncompressed image layers. tests/programs.sh runs this.
#
#   layers.sh APP DIRECTORY
#
# base.tar has the runtime, old.tar and new.tar have two releases of the program, and `versions` has their numbers.
# After a change, raise the app's revision in tests/programs.sh.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
app=$1
out=$(realpath -m "$2")
umask 022
work=$out/work
mkdir -p "$work"/{base,old,new}
trap 'rm -rf --one-file-system "$work"' EXIT
cd "$work"
export npm_config_cache=$work/npm UV_CACHE_DIR=$work/uv PATH=$work/base/opt/bin:$PATH

# Shares micromamba's package cache, and so the lock, with tests/programs.sh.
from_conda() { # LAYER PACKAGE…
  flock --close "$out/../../../lock" \
    micromamba create --quiet --yes --prefix "$work/$1/opt" --override-channels --channel conda-forge "${@:2}"
}

# Copies programs or libraries of this host into the base layer, with the libraries that they need.
from_host() {
  { printf '%s\n' "$@"; ldd "$@" | grep -o '/[^ ]* (' | cut -d' ' -f1; } | sort -u | xargs cp --parents --dereference -t base
}

# Extracts packages with their dependencies.
from_debian() { # DIRECTORY SUITE PACKAGES
  mmdebstrap --quiet --variant=extract --include="$3" "$2" "$1"
}

# Runs no install scripts, and builds only the named native module. Optimizing it would take longer than the test.
from_npm() { # LAYER PACKAGE MODULE
  local module=$1/app/node_modules/$3
  # The releases share most dependencies.
  if [ "$1" = new ]; then mv old/app new; fi
  npm install --prefix "$1/app" --ignore-scripts --no-audit --no-fund --loglevel=error "$2"
  [ -d "$module/build" ] || CFLAGS=-O0 CXXFLAGS="-O0 -I$work/base/opt/include" npm_config_nodedir=$work/base/opt \
    node base/opt/lib/node_modules/npm/node_modules/node-gyp/bin/node-gyp.js rebuild --silent --directory "$module"
}

pack() { # LAYER TAR_OPTION…
  tar --create --numeric-owner --file "$out/$1.tar" --directory "$1" "${@:2}" \
    --exclude={'*.js.map','*.[cm]js.map','*.ts.map','*.d.ts','*.d.[cm]ts','*.br','*.js.gz','*.json.gz','*.[ao]'} \
    --exclude=./{dev,opt/include,opt/bin/uv,app/bin/uv,usr/share/{doc,locale,man},var/cache/apt,var/lib/apt} .
}

# Packs a layer that goes on top of old.tar: the files written since then, and whiteouts for the removed ones.
pack_changes() {
  comm -23 <(tar --list --quoting-style=literal --file "$out/old.tar" | sed 's|/$||' | sort) <(cd new && find . | sort) |
    while read -r path; do
      if [ -d "new/${path%/*}" ]; then : >"new/${path%/*}/.wh.${path##*/}"; fi
    done
  pack new --newer "$out/old.tar"
}

release() { # LAYER VERSION
  local version=$2
  case $app in
    actual) from_npm "$1" "@actual-app/sync-server@$2" better-sqlite3 ;;
    n8n) from_npm "$1" "n8n@$2" sqlite3 ;;
    home-assistant)
      uv pip install --quiet --native-tls --python base/opt/bin/python3 --target "$1/app" "homeassistant==$2"
      CFLAGS=-O0 CXXFLAGS=-O0 PYTHONPATH=$1/app python3 "$here/home_assistant.py" "$1/app"
      find "$1/app/homeassistant" -path '*/translations/*.json' ! -name en.json -delete
      rm -rf "$1"/app/hass_frontend/frontend_es5
      ;;
    miniflux)
      if [ "$1" = old ]; then
        from_debian debian "$2" miniflux,dbconfig-no-thanks
        install -D {debian,old}/usr/bin/miniflux
      else
        CGO_ENABLED=0 GOBIN=$work/go go install -gcflags='all=-N -l -dwarf=false' \
          -ldflags="-s -w -X miniflux.app/v2/internal/version.Version=$2" "miniflux.app/v2@v$2"
        install -D go/* new/usr/bin/miniflux
      fi
      version=$("$1/usr/bin/miniflux" -version)
      ;;
    *) from_conda "$1" --no-deps "$app=$2" ;;
  esac
  # n8n has over 100,000 files, which take minutes to unpack.
  if [ "$app $1" = 'n8n new' ]; then pack_changes; else pack "$1"; fi
  echo "$version" >>"$out/versions"
}

releases() {
  from_host /lib/"$(uname -m)"-linux-gnu/lib{dl.so.2,pthread.so.0,resolv.so.2,rt.so.1,stdc++.so.6,util.so.1,z.so.1}
  release old "$1"
  release new "$2"
}

case $app in
  actual) from_conda base nodejs=24; releases 26.8.1 26.9.0 ;;
  gitea) from_host /usr/bin/{bash,env,git}; releases 1.25.4 1.25.5 ;;
  home-assistant) from_conda base python=3.14 uv; releases 2026.11.0 2026.12.2 ;;
  miniflux) releases trixie 2.3.5 ;;
  n8n) from_conda base nodejs=24; releases 2.40.7 2.41.1 ;;
  ntfy) releases 2.17.0 2.21.0 ;;
  syncthing) releases 2.0.8 2.0.15 ;;
  # A new image does not replace the WordPress in the volume, so there is one release.
  wordpress) from_debian base trixie wordpress,wordpress-theme-twentytwentyfive,apache2,libapache2-mod-php,mariadb-server,curl ;;
  *) echo "layers.sh: unknown app $app" >&2; exit 2 ;;
esac
pack base
