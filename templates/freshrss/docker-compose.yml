services:
  web:
    image: freshrss/freshrss:${VERSION}-alpine
    restart: always
    environment:
      CRON_MIN: "7,37"
      FRESHRSS_INSTALL: --api-enabled --base-url https://${DOMAIN} --default-user ${ADMIN_USER}
      FRESHRSS_USER: --user ${ADMIN_USER} --password ${ADMIN_PASSWORD}
    volumes:
      - data:/var/www/FreshRSS/data
      - extensions:/var/www/FreshRSS/extensions

volumes:
  data:
  extensions:
