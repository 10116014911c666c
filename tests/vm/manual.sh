#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Runs the commands of the README and the installation page, as a user with
# sudo on a terminal. The VM has no network: APT uses a local mirror, certificates come from the local CA, and `cargo`
# copies the binary under test.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/owner.sh
clone=/home/owner/stead
page=docs/start/installation.md
downloads=docs/guides/downloads.md
ui_host=stead.example.com

prepare_host() {
  rm -rf /etc/stead
  use_mirror
  create_owner
  echo "127.0.0.1 $ui_host" >>/etc/hosts
  mv /srv/clone $clone
  install -D /dev/stdin /home/owner/.cargo/bin/cargo <<'END'
#!/bin/sh
set -e
test -f Cargo.toml
command -v cc make
pkg-config --exists libseccomp
case $* in
  'install --locked --path .') install /srv/stead ~/.cargo/bin/stead ;;
  'build --locked --profile quick --bin stead') install -D /srv/stead target/quick/stead ;;
  'build --release --bin stead') install -D /srv/stead target/release/stead ;;
  *) echo "unexpected command: cargo $*" >&2; exit 1 ;;
esac
END
  # rustup sets this path. Compression would take many minutes in the emulator.
  echo "export PATH=~/.cargo/bin:\$PATH DPKG_DEB_COMPRESSOR_TYPE=none" >>/home/owner/.profile
  chown -R owner: /home/owner
}

# Prints `FILE|HEADING|COMMAND` for each line of a shell block, except the one that compiles and runs the test suite,
# and those for a release, which install.sh runs.
documented_commands() (
  cd $clone && awk '
    { sub(/^ +/, "") }
    /^```/ { fence = fence ? "" : $0; next }
    !fence && sub(/^#+ /, "") { heading = $0 }
    FILENAME ~ /downloads/ && heading != "Debian package" { next }
    fence ~ /^```(sh|bash)$/ && NF && $0 != "bash tests/run.sh" { print FILENAME "|" heading "|" $0 }' README.md $page $downloads
)

follow() { # FILE HEADING [DIRECTORY]
  local lines line
  mapfile -t lines < <(documented_commands | grep -F "$1|$2|")
  ok "$1 has commands under \"$2\"" test ${#lines[@]} -gt 0
  for line in "${lines[@]}"; do
    ok "  ${line#*|*|}" enter "${3:-$clone}" "${line#*|*|}"
    echo "$line" >>/run/followed
  done
}

inline() { grep -F "\`$2\`" "$clone/$1" && enter $clone "$2"; } # FILE COMMAND_LINE : a command in the running text
# The VM has no name server.
doctor_passes() { inline $page 'stead doctor' >/run/doctor; grep 'test container' /run/doctor && ! grep ERROR /run/doctor | grep -v ' names '; }
serves_ui() { stead ingress ca >/run/ca.pem && curl -sSf -m 30 --cacert /run/ca.pem "https://$ui_host/ui/login" | grep -o 'Log in'; }

configure_project() {
  create_project
  ok "the agent restarts with the project's settings" systemctl restart stead
}

uninstall() {
  follow $page Uninstall
  check_state none
  ok "  the configuration is deleted" test ! -e /etc/stead/stead.hcl
}

check_reinstallation() { # STATE
  ok "the purge deleted the jobs" prints 0 '^\[\]' 'stead operator api /v1/jobs'
  configure_project
  ok "the project starts again" enter "${project:?}" 'stead compose up'
  check_state "$1"
}

say "the README and the installation page"
prepare_host
follow README.md stead
ok "stead ui" inline README.md 'stead ui'
configure_project
follow README.md Example "$project"
until_ok "data is written" write_data
check_state setup
until_ok "the project is on HTTPS" serves_https
uninstall

rm /home/owner/.cargo/bin/stead
follow $page Build
follow $page 'Install the service'
check_reinstallation setup
ok "stead doctor" doctor_passes
follow $page 'Log in from a browser'
until_ok "the web UI is on HTTPS" serves_ui
ok "shell completion" inline $page 'source <(stead completion bash)'
ok "only root is allowed" inline $page 'sudo stead setup -admin-user root'
ok "the user then needs a token" prints 1 token 'stead job status'
uninstall

rm /home/owner/.cargo/bin/stead
follow $downloads 'Debian package'
check_reinstallation package
for action in remove purge; do
  ok "sudo dpkg --$action stead" inline $downloads "sudo dpkg --$action stead"
  check_state none
done
ok "every shell block was run" diff <(documented_commands | sort -u) <(sort -u /run/followed)
finish
