services:
  web:
    image: ghost:${VERSION}
    restart: always
    environment:
      url: https://${DOMAIN}
      database__client: mysql
      database__connection__host: db
      database__connection__database: ghost
      database__connection__user: ghost
      database__connection__password: ${DB_PASSWORD}
      # Verifying a device requires a mail server.
      security__staffDeviceVerification: "false"
    volumes:
      - content:/var/lib/ghost/content
    depends_on:
      db:
        condition: service_healthy
  # Ghost supports only MySQL 8, and managed databases run MariaDB.
  db:
    image: mysql:8.4.11
    x-flynn:
      managed: false
    restart: always
    environment:
      MYSQL_DATABASE: ghost
      MYSQL_USER: ghost
      MYSQL_PASSWORD: ${DB_PASSWORD}
      MYSQL_ROOT_PASSWORD: ${DB_ROOT_PASSWORD}
    volumes:
      - db:/var/lib/mysql
    healthcheck:
      test: [CMD, mysqladmin, ping, -h, 127.0.0.1]
      interval: 5s
      start_period: 2m

volumes:
  content:
  db:
