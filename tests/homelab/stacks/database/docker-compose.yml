version: "3.8"

services:
  db:
    image: lab/postgres:latest
    container_name: postgres
    restart: always
    shm_size: 128mb
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets:
      - password
    ports:
      - 127.0.0.1:5432:5432
    volumes:
      - data:/var/lib/postgresql/data
      - ./init.sql:/docker-entrypoint-initdb.d/init.sql:ro
    networks:
      databases:
        ipv4_address: 172.30.0.100
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -U postgres"]
      interval: 5s
      start_period: 60s

secrets:
  password:
    file: ./password.txt

volumes:
  data:

networks:
  databases:
    external: true
