# The worker's requests fill the log and the graphs.
services:
  web:
    image: nginx:1.22
    command: nginx -c /nginx.conf
    configs: [nginx.conf]
  cache:
    image: redis:7.0
    command: redis-server --dir /data
    volumes: [cache:/data]
  worker:
    image: busybox:1.35
    init: true
    depends_on: [web]
    command:
      - sh
      - -c
      - |
        while sleep 5; do
          topic=$$((RANDOM % 900))
          wget -q -O /dev/null http://web/topics/$$topic && printf '\033[32mINFO\033[0m indexed topic %s\n' $$topic
        done
configs:
  nginx.conf:
    content: |
      daemon off; pid /tmp/nginx.pid; worker_processes 4; events {}
      http { access_log /dev/stdout; server { return 200 "Hello"; } }
volumes:
  cache:
