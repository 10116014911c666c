#!/bin/sh
# Prints what this process sees, one "KIND NAME VALUE" per line. Runs in a task.
echo "process user $(id -u):$(id -g) $(id -G)"
echo "process directory $(pwd)"
echo "process umask $(umask)"
echo "process hostname $(uname -n)"
echo "process stdin $(readlink /proc/$$/fd/0)"
echo "process is-first $((PPID == 1))"
sed -En 's/^(CapEff|CapBnd|CapAmb|NoNewPrivs|Seccomp):\s*/process \1 /p' /proc/$$/status
env | sed -E '/^(_|ENGINE)=/d; s/^/env /; s/=/ /'

for path in . "$NOMAD_ALLOC_DIR" "$NOMAD_ALLOC_DIR/data" "$NOMAD_ALLOC_DIR/logs" "$NOMAD_ALLOC_DIR/tmp" "$NOMAD_TASK_DIR" \
  "$NOMAD_SECRETS_DIR" local secrets alloc tmp conf conf/app.conf eula.txt local/owned secrets/token site site/page \
  local/site/page etc/app etc/app/app.conf etc/shared srv/read-only www www/page dev/shm; do
  # shellcheck disable=SC2015 # A missing file has no further lines.
  found=$(stat -c '%F %a' "$path" 2>/dev/null) && echo "file $path $found" || continue
  echo "owner $path $(stat -c %u:%g "$path")"
  if [ -f "$path" ]; then
    echo "content $path $(cat "$path" 2>/dev/null)"
    if [ -w "$path" ]; then echo "writable $path yes"; fi
  elif [ "$path" != www ]; then
    if [ -e "$path/mark" ]; then echo "kept $path yes"; fi
    if touch "$path/mark" 2>/dev/null; then echo "writable $path yes"; fi
  fi
done

# Without a root of its own, a task sees the mounts of the host.
if [ "$NOMAD_TASK_DIR" = /local ]; then
  while read -r _ _ _ _ point options _; do
    case $options in *noexec*) runs=noexec ;; *) runs='exec' ;; esac
    echo "mount $point ${options%%,*} $runs"
  done </proc/self/mountinfo
fi
echo "probe complete yes"
