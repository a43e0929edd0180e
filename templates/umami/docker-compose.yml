services:
  web:
    image: ghcr.io/umami-software/umami:${VERSION}
    restart: always
    environment:
      DATABASE_URL: postgresql://umami:${DB_PASSWORD}@db:5432/umami
      APP_SECRET: ${APP_SECRET}
      TWO_FACTOR_ENCRYPTION_KEY: ${TWO_FACTOR_KEY}
      DISABLE_TELEMETRY: "1"
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:3000/api/heartbeat"]
      interval: 5s
      start_period: 2m
    depends_on:
      db:
        condition: service_healthy
  # Umami creates its administrator with a well-known password, and has no setting for another.
  setup:
    image: ghcr.io/umami-software/umami:${VERSION}
    restart: "no"
    x-flynn:
      once: true
    environment:
      ADMIN_PASSWORD: ${ADMIN_PASSWORD}
    entrypoint: [node, --input-type=module, --eval]
    command:
      - |
        const post = (path, body, headers) => fetch("http://web:3000/api/" + path, {
          method: "POST", body: JSON.stringify(body), headers: { "content-type": "application/json", ...headers },
        });
        const login = await post("auth/login", { username: "admin", password: "umami" });
        if (login.status === 401) process.exit(0);
        if (!login.ok) throw new Error("the default password may still be valid: login returned " + login.status);
        const authorization = "Bearer " + (await login.json()).token;
        const body = { currentPassword: "umami", newPassword: process.env.ADMIN_PASSWORD };
        const change = await post("me/password", body, { authorization });
        if (!change.ok) throw new Error("the default password is still valid: changing it returned " + change.status);
    depends_on:
      web:
        condition: service_healthy
  db:
    image: postgres:17-alpine
    restart: always
    environment:
      POSTGRES_DB: umami
      POSTGRES_USER: umami
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, umami]
      interval: 5s
      start_period: 1m

volumes:
  db:
