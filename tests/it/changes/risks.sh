# shellcheck shell=bash
# Arguments: ORIGIN KIND=PATTERN..., which are one row of the table in risks.rs.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
origin=$1
declare -A patterns=()
for cell in "${@:2}"; do patterns[${cell%%=*}]=${cell#*=}; done
kinds=("${!patterns[@]}")

mkdir "$WORK/disk"
mount -t tmpfs -o size=64m,mode=755 none "$WORK/disk"
mkdir "$WORK/disk"/{library,shared}
echo song >"$WORK/disk/shared/song"
for tag in 1.0.0 2.0.0; do release "$tag"; done

# Writes the definition that has no risk.
safe() {
  define "$1"
  edit '.volumes.extra = {} | .services.web |= (.labels = {"ingress.private": "true"} |
    .volumes += ["extra:/extra", env.WORK + "/disk/library:/library", env.WORK + "/disk/shared:/shared"])'
}

# Adds the causes of these risks to the definition.
edit_in() {
  local kind
  for kind; do
    case $kind in
      Opens) edit 'del(.services.web.labels)' ;;
      DetachesData) edit '.services.web.volumes -= ["extra:/extra"]' ;;
      OlderCode) retag 1.0.0 ;;
      NewRights) edit '.services.web.cap_add = ["SYS_PTRACE"]' ;;
    esac
  done
}

# Leaves the causes of exactly these risks on the node.
arrange() {
  local kind
  rm -f "$WORK/disk/library/film"
  inside 'rm -rf /uploads'
  if api job/other &>/dev/null; then stead project delete -yes other; fi
  for kind; do
    case $kind in
      DiscardsFiles) inside 'mkdir /uploads; echo photo >/uploads/photo' ;;
      NoWayBack) head -c 40M /dev/urandom >"$WORK/disk/library/film" ;;
      SharedData)
        stead project apply other - <<<"services: {app: {image: 'bb:1', init: true, command: sleep 999, volumes: ['$WORK/disk/shared:/shared']}}"
        ;;
    esac
  done
}

# Checks that stdin names exactly these risks.
names() {
  local text kind found=()
  text=$(cat)
  echo "$text" >&2
  for kind in "${kinds[@]}"; do
    if grep -qE "${patterns[$kind]}" <<<"$text"; then found+=("$kind"); fi
  done
  is "${found[*]}" "$*"
}

risks_of() { "$@" 2>&1 | tee >(cat >&2) | sed -n '/risk: /p'; }
domain=(-domain web:80=demo.internal)
job_file() { rm -f demo.nomad.hcl && compose convert "${domain[@]}" >&2; }

# Proposes new code with each risk alone. The arguments are a command that prints the risks.
each_alone() {
  local kind minor=0
  for kind in "${kinds[@]}"; do
    tag=2.$((++minor)).0
    arrange "$kind"
    release "$tag"
    safe "$tag"
    edit_in "$kind"
    "$@" | names "$kind"
    has '2.0.0 on 2.0.0'
    case $origin in Commit | Update) alerted "${patterns[$kind]}" ;; esac
  done
}

# Proposes all risks at once. The arguments are a command that is held without `-yes`.
all_confirmed() {
  arrange "${kinds[@]}"
  safe "$tag"
  edit_in "${kinds[@]}"
  if [ "$origin" = Commit ]; then commit; fi
  exits 1 'risk|held' "$@"
  is "$(value VERSION)" 2.0.0
  "$1" "$2" "$3" -yes "${@:4}"
  is "$(value VERSION)" "$(jq -r '.services.web.image | split(":")[-1]' compose.yaml)"
}

held_commit() {
  commit
  stead git deploy -detach demo >&2
  eventually prints "$(git rev-parse HEAD) held" repository '.Deployments[0] | .Commit + " " + .Status'
  repository '.Deployments[0].Message'
}

held_update() {
  # After a hold, the next automatic attempt is a day later.
  if [ "$(last_update .Status)" = held ]; then stead job upgrade -detach demo; else stead job outdated; fi >&2
  eventually prints "^held .*:$tag" last_update '.Status + " " + .Changes[0].To'
  last_update .Explanation
}

planned_job() { job_file && { stead job plan demo.nomad.hcl 2>&1 || [ $? = 1 ]; }; }

# Makes the definition with the risks the previous version. The arguments are a command to run on it.
supersede() {
  edit_in "${kinds[@]}"
  compose up -d "${domain[@]}"
  "$@"
  safe 2.0.0
  compose up -d -yes
  arrange "${kinds[@]}"
}

safe 2.0.0
case $origin in
  Up)
    edit '.["x-stead-hold-risks"] = true'
    compose up -d "${domain[@]}"
    each_alone risks_of compose up -dry-run
    all_confirmed stead compose up -d
    ;;
  Edit)
    edit '.["x-stead-hold-risks"] = true'
    apply
    stead project domain -yes demo "${domain[1]}"
    each_alone risks_of apply -dry-run
    # A removed volume needs `-yes` even without the setting.
    safe 1.0.0
    exits 1 'confirm the risks' apply
    all_confirmed stead project apply demo compose.yaml
    ;;
  Commit)
    serve_git
    follow "${domain[@]}"
    each_alone held_commit
    all_confirmed stead git deploy demo
    ;;
  Update)
    edit '.services.web["x-stead-auto-update"] = "minor"'
    apply
    each_alone held_update
    all_confirmed stead job upgrade demo
    ;;
  JobFile)
    job_file
    stead job run demo.nomad.hcl
    inside() { stead exec demo sh -ec "$1"; }
    each_alone planned_job
    edit_in "${kinds[@]}"
    job_file
    stead job run demo.nomad.hcl 2>&1 | names "${kinds[@]}"
    ;;
  Undo)
    supersede arrange SharedData
    { risks_of stead undo -dry-run demo && risks_of stead undo -dry-run -keep-data -old-access demo; } | names "${kinds[@]}"
    ;;
  Restore)
    supersede stead backup init "$WORK/backups"
    first=$(stead history -json demo | jq -r 'map(.Backup) | add')
    stead backup run
    # The second restore would put the newer data under the code of the first.
    { risks_of stead backup restore -yes -old-access -backup "$first" -job demo &&
      risks_of stead backup restore -dry-run -volume demo_data; } | names "${kinds[@]}"
    ;;
  StateSnapshot)
    supersede stead operator snapshot save "$WORK/state.snap"
    risks_of stead operator snapshot restore "$WORK/state.snap" | names "${kinds[@]}"
    is "$(api job/demo | jq .Stop)" true
    ;;
  *) is "$origin" 'an origin with a scenario' ;;
esac
