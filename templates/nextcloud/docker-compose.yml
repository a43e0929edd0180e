services:
  web:
    image: nextcloud:${VERSION}
    restart: always
    environment: &environment
      NEXTCLOUD_ADMIN_USER: ${ADMIN_USER}
      NEXTCLOUD_ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      NEXTCLOUD_TRUSTED_DOMAINS: ${DOMAIN}
      # Nextcloud reads X-Forwarded-For, which the router sends from an address of the cluster's private network.
      APACHE_DISABLE_REWRITE_IP: "1"
      TRUSTED_PROXIES: 10.0.0.0/8 100.64.0.0/10 172.16.0.0/12 192.168.0.0/16 198.18.0.0/15
      OVERWRITEPROTOCOL: https
      OVERWRITECLIURL: https://${DOMAIN}
      POSTGRES_HOST: db
      POSTGRES_DB: nextcloud
      POSTGRES_USER: nextcloud
      POSTGRES_PASSWORD: ${DB_PASSWORD}
      # The installation stores the values above in config.php. These override that file, so that Nextcloud follows a
      # rotation or a restore, and a copy uses its own database.
      NC_dbname: nextcloud
      NC_dbuser: nextcloud
      NC_dbpassword: ${DB_PASSWORD}
    volumes:
      - html:/var/www/html
    healthcheck:
      # Nextcloud connects to its database before it responds.
      test: [CMD, curl, -fsS, "http://localhost/status.php"]
      interval: 10s
      start_period: 10m
    depends_on:
      db:
        condition: service_healthy
  cron:
    image: nextcloud:${VERSION}
    restart: always
    entrypoint: /cron.sh
    environment: *environment
    volumes:
      - html:/var/www/html
    depends_on:
      web:
        condition: service_healthy
  db:
    image: postgres:17-alpine
    restart: always
    environment:
      POSTGRES_DB: nextcloud
      POSTGRES_USER: nextcloud
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, nextcloud]
      interval: 5s
      start_period: 1m

volumes:
  db:
  html:
