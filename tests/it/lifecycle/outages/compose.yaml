# `GET /cgi-bin/write?N` stores the number N, and returns the start time of the database that stored it.
# `GET /cgi-bin/read` returns all numbers. Neither service has a restart policy.
name: site
x-stead-standby: "true"
x-stead-standby-interval: 3s
x-stead-failover: auto
services:
  db:
    image: postgres:test
    volumes: ["data:/var/lib/postgresql/data"]
    command:
      - /bin/sh
      - -ec
      - |
        if [ ! -e $$PGDATA/PG_VERSION ]; then
          initdb --auth trust --data-checksums --wal-segsize 1
          echo 'host all all all trust' >>$$PGDATA/pg_hba.conf
          echo 'create table ledger (id bigint primary key)' | postgres --single
        fi
        exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c shared_buffers=4MB -c jit=off
  web:
    image: postgres:test
    depends_on: [db]
    stop_signal: SIGKILL
    command:
      - /bin/sh
      - -ec
      - |
        mkdir -p /tmp/cgi-bin
        cat >/tmp/cgi-bin/write <<'END'
        #!/bin/sh
        case $$0 in
          *write) sql="insert into ledger values ($$QUERY_STRING) returning pg_postmaster_start_time()" ;;
          *) sql="select id from ledger" ;;
        esac
        result=$$(PGCONNECT_TIMEOUT=2 psql -h db -qAtc "$$sql") || printf 'Status: 503 Unavailable\r\n'
        printf 'Content-Type: text/plain\r\n\r\n%s' "$$result"
        END
        chmod +x /tmp/cgi-bin/write
        cp /tmp/cgi-bin/write /tmp/cgi-bin/read
        exec httpd -f -p 8080 -h /tmp
volumes:
  data:
