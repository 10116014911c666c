# shellcheck shell=bash source-path=SCRIPTDIR
# Prints the whole output of the commonest commands. tests/it/output.rs compares it with the snapshots.
# shellcheck source=../jobs/functions.sh
. "$HARNESS/../jobs/functions.sh"

# Replaces what differs between runs and hosts. Columns then have another width, so their padding goes too.
stable() {
  sed -E -e "s|$WORK|[dir]|g" \
    -e 's/[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9:.]+(Z| UTC)?/[time]/g' \
    -e 's/\b[0-9a-f]{8}(-[0-9a-f-]{27}|[0-9a-f]{4})?\b/[id]/g' \
    -e 's/\b(Less than a second|About a minute|[0-9]+ seconds?|([0-9]+[dhm])*[0-9.]+m?s)\b/[duration]/g' \
    -e 's/\b[0-9.]+ ?[kKMG]?i?B\b/[size]/g' \
    -e 's/([Ii]ndex[ :=]+)[0-9]+/\1[index]/' \
    -e 's/  +/  /g; s/ +$//'
}

# Usage: record NAME ARGUMENT...
record() {
  local output code=0
  output=$(stead "${@:2}" 2>&1) || code=$?
  # Compose's progress comes from several queries, so its order varies.
  if [[ $1 == compose_up || $1 == compose_down ]]; then output=$(sort <<<"$output"); fi
  printf '### %s\n$ stead %s\n%s\nexit %s\n' "$1" "${*:2}" "$output" "$code" | stable
}

job web docker 'image = "bb:1"
init = true
args = ["sh", "-c", "echo listening; exec sleep 1000"]' '' 'update { min_healthy_time = "1ms" }'
record job_validate job validate web.hcl
record job_plan job plan web.hcl
record job_run job run -detach web.hcl
eventually prints successful stead job deployments web
eventually prints listening logs web
record status status
record job_status job status web
record job_history job history web
record alloc_status alloc status -short "$(alloc web .ID)"
record logs logs web
record exec exec -i=false -t=false web echo hello
record job_stop job stop -detach web
record node_status node status
record var_put var put -out table app/db password=secret
record var_get var get -out table app/db
record var_list var list -out table

cat >compose.yaml <<'END'
services:
  app:
    image: bb:1
    init: true
    command: [sh, -c, "echo saved >/data/file; echo started; exec sleep 1000"]
    volumes: [data:/data]
volumes: {data: {}}
END
record compose_up compose up -d
eventually prints started stead compose logs
record compose_ps compose ps
record compose_logs compose logs
record project_list project list
stead backup init -no-backup "$WORK/backups" >&2
stead backup run >&2
record backup_list backup list
record compose_down compose down
