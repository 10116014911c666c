# shellcheck shell=bash
# The app of the lifecycle test: app.sh SERVICE good|bad DIRECTORY...
#
# For each number on the FIFO /dev/requests, it writes a record to every directory, and acknowledges those that succeeded
# in /dev/acks. A bad version serves at most one request, and fails. While /dev/linger exists, it outlasts SIGTERM.
version=$2
shift 2
trap '[ -e /dev/linger ] || exit 0; : >/dev/stopping' TERM

store() {
  case $1 in
    */sqlite) sqlite3 "$1/sqlite.db" "create table if not exists records (n); insert into records values ($number)" ;;
    *) echo "<$number>" >>"$1/${1##*/}.records" ;;
  esac
}

serve() {
  for directory; do
    store "$directory" && echo "${directory##*/} $number" >&4
  done
  echo >&4
}

[ -z "$HAS_ROUTE" ] || httpd -p 80 -h /
exec 4>/dev/acks
mkfifo /dev/requests
exec 3<>/dev/requests
if [ "$version" = bad ]; then
  read -r -t 0.4 number <&3 && serve "$@"
  exit 1
fi
until [ -e /dev/stopping ]; do
  read -r number <&3 && serve "$@"
done
while [ -e /dev/linger ]; do
  read -r -t 1 number <&3 && serve "$@"
done
exit 0
