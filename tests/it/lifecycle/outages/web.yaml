# An entry of `services`, without a restart policy.
# `GET /cgi-bin/write?N` stores the number N, and returns the start time of the database that stored it.
# `GET /cgi-bin/read` returns all numbers.
  web:
    image: postgres:test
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
