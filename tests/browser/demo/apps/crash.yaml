# A crash loop: nothing listens on the port that the service connects to.
services:
  reader:
    image: busybox:1.35
    restart: always
    command: [sh, -c, "nc -w 2 127.0.0.1 5433; echo 'FATAL the database is unreachable; check DATABASE_PORT' >&2; exit 1"]
