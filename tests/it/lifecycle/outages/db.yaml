# An entry of `services`, without a restart policy.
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
