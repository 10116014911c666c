#!/bin/sh
# Keeps and restores the files that an upgrade replaces. `stead setup` and the Debian package install
# this script for the duration of an upgrade. It needs no stead binary, because the new one may not run.
#
#   keep BINARY FILE...           keeps the files, and adds `guard` to each start of the service
#   begin SECONDS DIRECTORY...    lets the new agent start, whose databases are in these directories
#   commit                        deletes the previous files
#   undo REASON                   restores the previous files, without restarting the service
#   abort REASON                  like undo, and restarts the service if the upgrade had got that far
#   defer REASON                  like abort, and keeps the new files
#   resume                        installs the files of a deferred upgrade again
#   expire                        commits an upgrade whose agent has stayed in use
#   differs                       succeeds if the content of a file has changed
#   guard                         undoes an upgrade whose process is gone
#
# A previous file is a hard link beside its successor, so restoring it needs no free space. An upgrade
# is pending while the list of files exists, and every command can be repeated after a crash.
set -eu
umask 022
state=/var/lib/stead-upgrade
list=$state/files
staged=/run/stead-upgrade.staged
drop_in=/etc/systemd/system/stead.service.d/zz-stead-upgrade.conf

previous() { echo "${1%/*}/.${1##*/}.previous"; }
next() { echo "${1%/*}/.${1##*/}.next"; }

is_unchanged() { [ "$(stat -c %i "$1" 2>&1)" = "$(stat -c %i "$(previous "$1")" 2>&1)" ]; }

# A new agent that stayed in use without supervision may have data that needs its version.
has_outlived_trial() {
  [ -e $state/trial/end ] &&
    [ -n "$(find -H $state/trial/data* -maxdepth 1 -name '*.db*' -newer $state/trial/end 2>/dev/null)" ]
}

finish() {
  if [ -e $list ]; then mv $list $list.done; fi
  sync $state
  if [ -e $list.done ]; then
    while read -r _ file; do rm -f "$(previous "$file")"; done <$list.done
  fi
  rm -rf $list.done $list.new $state/trial $staged $drop_in
  rmdir "${drop_in%/*}" 2>/dev/null || true
  if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
}

keep() {
  if [ ! -e $list ]; then rm -rf $state/trial; elif has_outlived_trial; then finish; fi
  mkdir -p $state/trial "${drop_in%/*}"
  # `undo` may find the disk full.
  echo "the reason could not be stored" >$state/trial/reason
  if [ -e $list ]; then cat $list; fi >$list.new
  for file; do
    if grep -qxF -e "old $file" -e "new $file" $list.new; then continue; fi
    if [ -e "$file" ]; then
      rm -f "$(previous "$file")"
      ln "$file" "$(previous "$file")"
      sync "${file%/*}"
      echo "old $file" >>$list.new
    else
      echo "new $file" >>$list.new
    fi
  done
  touch $staged
  printf '%s\n' '[Service]' \
    "ExecStartPre=/bin/sh -c '[ ! -e $list ] || exec /bin/sh $state/rollback.sh guard'" >$drop_in
  sync $list.new $state/rollback.sh $drop_in "${drop_in%/*}" "${drop_in%/*/*}"
  mv $list.new $list
  sync $state "${state%/*}"
  systemctl daemon-reload
}

begin() {
  touch -d "+$1 seconds" $state/trial/end
  shift
  while [ $# != 0 ]; do
    ln -sfn "$1" "$state/trial/data$#"
    shift
  done
  rm -f $staged
}

undo() {
  # The binary comes last, because `guard` decides by it.
  tac $list | while read -r kind file; do
    if [ "$kind" = new ]; then
      rm -f "$file"
    elif [ -e "$(previous "$file")" ] && ! is_unchanged "$file"; then
      mv -f "$(previous "$file")" "$file"
    fi
    if [ -d "${file%/*}" ]; then sync "${file%/*}"; fi
  done
  { printf '%s\n' "$1" | head -n 1 >$state/trial/next && mv $state/trial/next $state/trial/reason; } || true
  mv $state/trial/reason $state/undone || true
  finish
}

abort() {
  has_begun=$(find $state/trial -name end)
  undo "$1"
  if [ -n "$has_begun" ] && { systemctl is-active --quiet stead || systemctl is-enabled --quiet stead; }; then
    systemctl restart stead
  fi
}

keep_new() {
  while read -r _ file; do
    if [ -e "$file" ] && ! is_unchanged "$file"; then ln -f "$file" "$(next "$file")" || return; fi
  done <$list
  ln -f $list $state/deferred
}

delete_new() {
  [ -e $state/deferred ] || return 0
  while read -r _ file; do rm -f "$(next "$file")"; done <$state/deferred
  rm $state/deferred
}

resume() {
  while read -r _ file; do set -- "$@" "$file"; done <$state/deferred
  keep "$@"
  for file; do
    if [ -e "$(next "$file")" ]; then ln -f "$(next "$file")" "$file"; fi
  done
  delete_new
}

differs() {
  while read -r _ file; do cmp -s "$file" "$(previous "$file")" || return 0; done <$list
  return 1
}

# Fails only to delay the start.
guard() {
  IFS=' ' read -r _ binary <$list
  if is_unchanged "$binary"; then return; fi
  if [ -n "$(find $staged -mmin -5 2>/dev/null)" ]; then
    echo "stead starts when the upgrade has saved a snapshot; if dpkg was interrupted, run 'dpkg --configure -a'" >&2
    exit 1
  fi
  umask 077
  exec 9>>/run/stead-setup.lock
  flock -n 9 || return 0
  if has_outlived_trial; then
    sh "$0" commit || true
  else
    echo "the upgrade of stead was interrupted; restoring the previous version" >&2
    # dpkg does not unpack the package again before it configures it.
    if [ "$binary" = /usr/bin/stead ]; then keep_new || true; fi
    sh "$0" undo "the upgrade was interrupted before the new version was verified" || true
  fi
}

verb=$1
shift
case $verb in
  keep)
    delete_new
    keep "$@"
    ;;
  defer) if [ -e $list ]; then keep_new || true; abort "$1"; fi ;;
  resume) resume ;;
  expire) if has_outlived_trial; then sh "$0" commit; fi ;;
  begin) begin "$@" ;;
  undo) if [ -e $list ]; then undo "$1"; else finish; fi ;;
  abort) if [ -e $list ]; then abort "$1"; fi ;;
  differs) differs ;;
  guard) guard ;;
  commit)
    delete_new
    finish
    rm -rf $state
    ;;
  *) exit 2 ;;
esac
