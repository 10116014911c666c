# shellcheck shell=bash
# Commands with an ssh:// address, through a jump host.
. "$REPO/tests/remote/lab.sh"
server gateway 9 -o 'DisableForwarding no'
server server1 1 -p 2222 -o 'AllowUsers *@10.0.0.9'
printf '  ProxyJump gateway\n  RequestTTY force\n  RemoteCommand tmux\n' >>laptop/home/.ssh/config
export STEAD_ADDR=ssh://root@server1:2222
logins() { grep -c Accepted server1/sshd.log; }

exits 1 'needs stead 0.3.0' stead status
exits 1 'failed to log in' stead status -address ssh://server1:23
exits 1 'invalid address' stead status -address ssh://-v
exits 1 'changes this computer' stead setup -remove -yes
exits 0 'has stead' stead setup -host $STEAD_ADDR
exits 1 'Permission denied' stead node status -address ssh://ada@server1:2222
token=$(stead acl token create -type management -t '{{.SecretID}}')
STEAD_TOKEN=$token exits 0 server1 stead node status -address ssh://ada@server1:2222

ARCHIVE=$WORK/image.tar image_archive bb:1
stead image load "$WORK/image.tar"
cat >laptop/home/compose.yaml <<'END'
name: demo
services:
  web:
    image: bb:1
    command: sh -c 'while sleep 1; do echo tick; done'
    stop_signal: SIGKILL
    volumes: [./data:/data]
END
echo secret >laptop/home/auth.conf
for source in ./auth.conf '"~"' .; do
  echo "services: {web: {volumes: [{type: bind, source: $source, target: /auth, bind: {}}]}}" >laptop/home/local.yaml
  exits 1 'is not copied to the node' stead compose -f compose.yaml -f local.yaml up -d
done
on laptop mkdir -p /srv/app
on laptop sh -c 'echo secret >/srv/app/auth.conf'
on laptop sh -c 'echo "services: {web: {image: \"bb:1\", volumes: [\"/srv/app/auth.conf:/auth\"]}}" >/srv/app/compose.yaml'
exits 1 'is not copied to the node' stead compose -f /srv/app/compose.yaml up -d
before=$(logins)
exits 0 'no file is copied there' stead compose up -d
[ "$(logins)" = $((before + 1)) ]
head -c 5000000 /dev/urandom >sent
stead compose exec -T web cat <sent >received
cmp sent received
exits 7 failing stead compose exec -T web sh -c 'echo failing >&2; exit 7'

# Ctrl+C reaches ssh too, and the command still stops the project.
exits 0 'exit code 130' on laptop python3 "$WORK/terminal.py" tick $'\x03' -- stead compose up --abort-on-container-exit
exits 0 exited stead compose ps -a --format json

exits 0 'ssh -N -L 4646:127.0.0.1:4646 -p 2222 root@server1' stead ui
grep 'http://127.0.0.1:4646/ui/login#ott=' output
stead operator snapshot save state.snap
stead operator snapshot inspect state.snap
checks() { { "$@" doctor -json || true; } | jq -ec 'map(.Check) | unique'; }
found=$(checks stead)
[ "$found" = "$(STEAD_ADDR='' checks on server1 stead)" ]
stead compose down

# A command keeps its rights while the agent restarts.
cat >laptop/home/slow.hcl <<'END'
job "slow" {
  task "t" {
    driver = "docker"
    meta { stead_backup_dump = "sleep 601" }
    config {
      image   = "bb:1"
      command = "sleep"
      args    = ["999"]
    }
  }
}
END
stead job run slow.hcl
stead backup init -no-backup /srv/backups
(eventually pgrep -f '^sleep 601' && on server1 systemctl restart stead) &
exits 1 'interrupted by a restart' stead backup run
wait $!

on server1 systemctl stop stead
exits 1 'systemctl status stead` on that host' stead status
has_no_session() { ! pgrep -f 'stead __relay'; }
eventually has_no_session
