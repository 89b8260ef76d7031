x-database: &database
  PGHOST: db
  PGUSER: postgres
  PGPASSWORD: ${DB_PASSWORD:?choose one}

services:
  db:
    image: ${REGISTRY}/postgres
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    ports:
      - 5432:5432
    volumes:
      - data:/var/lib/postgresql/data
      - reports:/srv/reports
      - /etc/localtime:/etc/localtime:ro
    healthcheck:
      test: pg_isready -h db
      interval: 2s

  migrate:
    image: ${REGISTRY}/postgres
    command: psql -v ON_ERROR_STOP=1 -f /migrations/1.sql
    environment: *database
    volumes:
      - ./migrations:/migrations:ro
    depends_on:
      db:
        condition: service_healthy

  web:
    build:
      context: web
      target: production
      args: [REGISTRY]
    environment:
      <<: *database
      GREETING: ${GREETING:-hello}
    ports:
      - 8000:80
      - 17:17/udp
    depends_on:
      migrate:
        condition: service_completed_successfully

  proxy:
    image: ${REGISTRY}/postgres
    entrypoint: nginx -e stderr -c /nginx.conf
    ports:
      - 80:80
    volumes:
      - ./nginx.conf:/nginx.conf:ro
    depends_on: [web, worker]

  worker:
    image: ${REGISTRY}/busybox
    container_name: shop_worker
    command: ["sh", "/work"]
    user: shop
    working_dir: /srv/reports
    stop_signal: SIGUSR1
    volumes:
      - reports:/srv/reports
      - ./work:/work:ro
      - ./migrations:/srv/reports/migrations:ro
    depends_on: [db]

volumes:
  data:
  reports:
