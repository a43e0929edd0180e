services:
  web:
    image: vaultwarden/server:${VERSION}
    restart: always
    environment:
      DOMAIN: https://${DOMAIN}
      ADMIN_TOKEN: ${ADMIN_TOKEN}
      # The router sends no X-Real-IP, and strips a client's X-Forwarded-For.
      IP_HEADER: X-Forwarded-For
      SIGNUPS_ALLOWED: "false"
    volumes:
      - data:/data

volumes:
  data:
