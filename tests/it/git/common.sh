# shellcheck shell=bash
# The start of each script in this directory. The differential test's runner runs them on stead.
set -eEo pipefail
trap 'echo "line $LINENO has failed" >&2; stead git status site >&2; stead git logs site >&2' ERR
git config --global user.name Anna
git config --global user.email anna@example.com
git init -q -b main .
git init -q -b main --bare "$WORK/site.git"
git remote add origin "$WORK/site.git"
git daemon --listen=127.0.0.1 --export-all --base-path="$WORK" &
export URL=git://127.0.0.1/site.git
eventually git ls-remote "$URL"

push() { git add -A && git commit -q --allow-empty -m "$1" && git push -qf origin main; }
field() { stead git status -json site | jq -r "$1"; }
inside() { compose -p site exec -T "$1" sh -c "$2"; }
page() { curl -fsS -m 5 http://192.168.77.2:8080/; }
deploy() { push "$1" && stead git deploy site; }
refuses() {
  local output
  if output=$("${@:2}" 2>&1); then return 1; fi
  echo "$output" >&2
  grep -q -- "$1" <<<"$output"
}

# Waits for the end of the head's deployment, and checks its status.
ends() {
  eventually prints "^$(git rev-parse HEAD) (deployed|failed)" field '.Deployments[0] | .Commit + " " + .Status'
  [ "$(field '.Deployments[0].Status')" = "$1" ]
}

mkdir html
echo one >html/index.html
cat >compose.yaml <<'END'
services:
  web:
    image: bb:1
    init: true
    restart: always
    command: httpd -f -p 80 -h /www
    ports: ["8080:80"]
    volumes: ["./html:/www:ro"]
END
