services:
  web:
    image: miniflux/miniflux:${VERSION}
    restart: always
    environment:
      BASE_URL: https://${DOMAIN}
      DATABASE_URL: postgres://miniflux:${DB_PASSWORD}@db:5432/miniflux?sslmode=disable
      RUN_MIGRATIONS: "1"
      CREATE_ADMIN: "1"
      ADMIN_USERNAME: ${ADMIN_USER}
      ADMIN_PASSWORD: ${ADMIN_PASSWORD}
    depends_on:
      db:
        condition: service_healthy
  db:
    image: postgres:17-alpine
    restart: always
    environment:
      POSTGRES_DB: miniflux
      POSTGRES_USER: miniflux
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, miniflux]
      interval: 5s
      start_period: 1m

volumes:
  db:
