#!/bin/sh
# Usage: task.sh ROLE
# Records its start, its signals and its exit. The earlier a task should be stopped, the longer its exit takes.
note() { echo "$NOMAD_TASK_NAME:$1" >>"$NOMAD_ALLOC_DIR/data/events"; }
leave() {
  note "$1"
  sleep "$delay"
  note exit
  exit 0
}
delay=1
trap 'leave INT' INT
trap 'leave TERM' TERM
trap 'leave USR1' USR1
trap 'note HUP' HUP
case $1 in
  once) note ran && exit ;;
  main) sh "$NOMAD_TASK_DIR/probe.sh" >"$NOMAD_ALLOC_DIR/data/seen" && delay=3 ;;
esac
touch "$NOMAD_ALLOC_DIR/data/up-$NOMAD_TASK_NAME"
while :; do
  sleep 1 &
  wait $!
done
