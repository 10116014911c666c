#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. A user with sudo gets from an empty host to a Compose project on HTTPS with the
# commands of docs/guides/downloads.md: with the install script, and after a purge, with APT. The release is served on
# loopback, and certificates come from the local CA.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/owner.sh
. /srv/ubuntu.sh
export fail_early=
url=http://127.0.0.1:8000

is_like_ubuntu() { [ -L /etc/resolv.conf ]; }
is_empty_host() { is_in_state none && [ ! -e /etc/stead ] && [ ! -e /var/lib/stead ]; }

follow() { # TEXT : enters the page's first shell block with this text
  local lines line
  mapfile -t lines < <(awk -v RS='```' -v text="$1" 'sub(/^sh\n/, "") && index($0, text) { printf "%s", $0; exit }' /srv/downloads.md)
  ok "the page has commands with $1" test ${#lines[@]} -gt 0
  for line in "${lines[@]}"; do fail_early=1 ok "  $line" enter . "RELEASE_URL=$url; $line"; done
}

check_project() { # STATE
  create_project
  ok "the agent restarts with the project's settings" systemctl restart stead
  ok "the user starts the project without sudo" enter "${project:?}" "stead compose up -domain web=${domain:?}"
  until_ok "data is written" write_data
  check_state "$1"
  until_ok "the project is on HTTPS" serves_https
}

say "$(. /etc/os-release && echo "$PRETTY_NAME"), Linux $(uname -r)"
rm -r /etc/stead
use_mirror
create_owner
if is_like_ubuntu; then create_lan; fi
ok "the release is served" busybox httpd -p "${url#*//}" -h /srv/site

cp /srv/site/SHA256SUMS /run
echo >>/srv/site/SHA256SUMS
ok "the script refuses changed checksums" prints 1 'failed to verify the signature' "curl -fsSL $url/install.sh | sh -s -- -yes"
ok "  the host is empty" is_empty_host
cp /run/SHA256SUMS /srv/site

follow install.sh
ok "the release's binary is installed" cmp /srv/stead /usr/local/bin/stead
ok "git and ssh are installed" hash git ssh
ok "the download is deleted" not compgen -G '/var/tmp/stead.*'
check_project setup
ok "the shutdown unit stops after a reload of systemd" sh -c 'systemctl daemon-reload && systemctl stop stead-shutdown && journalctl --sync'
ok "  its command logs no error" not sh -c 'journalctl -q -u stead-shutdown -t stead | grep .'
ok "stead and its data are removed" /srv/stead setup -remove -purge -delete-volumes -yes
rm -r "$project"
until_ok "  the host is empty" is_empty_host

follow 'install stead'
check_project package
if is_like_ubuntu; then check_ubuntu; fi
finish
