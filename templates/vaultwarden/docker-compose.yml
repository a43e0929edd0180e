services:
  web:
    image: vaultwarden/server:${VERSION}
    restart: always
    environment:
      DOMAIN: https://${DOMAIN}
      ADMIN_TOKEN: ${ADMIN_TOKEN}
      SIGNUPS_ALLOWED: "false"
    volumes:
      - data:/data

volumes:
  data:
