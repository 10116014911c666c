# shellcheck shell=bash
# Arguments: SEED STEPS. Applies random edits, renames, undos, deletions and restores. A visitor gains access only by an
# edit whose plan has named that, and `app status` agrees with the visitors.
# agent: acl { enabled = true }
# agent: ingress { traefik_tags = true }
# timeout: 1200
# shellcheck source=tests/it/changes/visitors.sh
. "$HARNESS/../it/changes/visitors.sh"
RANDOM=$1
hosts=(a.internal b.internal p.internal)
draw() { local all=("$@") && drawn=${all[RANDOM % $#]}; }
service() { jq -r '.services | keys[0]' compose.yaml; }
audience() { stead app status -json demo | jq -r --arg url "https://$1" '[.Access[] | select(.Address == $url).Audience][0] // "none"'; }

# Whether the visitors get what `app status` says. A route with a password may have a login too.
agrees() {
  local found
  found="$(audience "$1") $(status_for stranger "$1") $(status_for neighbour "$1")"
  echo "$1: $found"
  [[ $found =~ ^(public\ 200\ 200|private\ 40[34]\ 200|login\ 40[134]\ 401|none\ (000\ 000|404\ 404))$ ]]
}

admitted() {
  local host visitor
  for host in "${hosts[@]}"; do
    eventually agrees "$host"
    for visitor in stranger neighbour one two; do
      if [ "$(status_for $visitor "$host")" = 200 ]; then echo "$visitor $host"; fi
    done
  done | sort
}

toggle() { edit ".services[] |= if $1 then del($1) else $1 = $2 end" && apply -yes; }
edit_login() { toggle '.["x-stead-login"]' true; }
edit_private() { toggle '.labels["ingress.private"]' '"true"'; }
edit_password() { password p.internal "$word" && apply -yes; }
edit_switch() { switch "$(service)" "$is_on"; }
edit_domain() {
  if stead app domain demo | grep -q b.internal; then
    stead app domain -yes -remove b.internal demo
  else
    stead app domain -yes demo b.internal
  fi
}
keep_edit() { edit ".services[].environment.STEP = \"$step\"" && apply; }
keep_rename() { rename "web$step" && apply -yes; }
keep_backup() { stead backup run; }
keep_undo() { stead undo -yes -keep-data -to "$((1 + number % $(version)))" demo; }
keep_restore() { stead backup restore -yes -job demo; }
keep_deletion() { stead project delete -yes demo && keep_restore; }

site web
apply
stead app domain -yes demo a.internal
stead backup init "$WORK/repository"
before=$(admitted)
for ((step = 1; step <= $2; step++)); do
  number=$RANDOM
  draw one two && word=$drawn
  draw true true false && is_on=$drawn
  draw edit_{login,private,password,switch,domain} keep_{edit,rename,backup,undo,undo,restore,deletion}
  echo "step $step: $drawn" >&2
  # Going back may be refused, for example to the version in effect or one from before a deletion.
  $drawn >"$WORK/said" 2>&1 || [ "$drawn" = keep_undo ] || { cat "$WORK/said" >&2 && false; }
  cat "$WORK/said" >&2
  api "project/$APP" | jq -r '.Definition.Files["compose.yaml"]' >compose.yaml
  after=$(admitted)
  while read -r visitor host; do
    echo "$visitor has gained access to $host" >&2
    [[ $drawn == edit_* ]]
    # The owner who sets a password knows whom it admits.
    [ "$drawn $visitor" = "edit_password $word" ] || grep -qE "risk: .*$host|access +https://$host" "$WORK/said"
  done < <(comm -13 <(echo "$before") <(echo "$after") | sed "/^$/d")
  before=$after
done
