services:
  web:
    image: sissbruecker/linkding:${VERSION}
    restart: always
    environment:
      LD_SUPERUSER_NAME: ${ADMIN_USER}
      LD_SUPERUSER_PASSWORD: ${ADMIN_PASSWORD}
      LD_CSRF_TRUSTED_ORIGINS: https://${DOMAIN}
    volumes:
      - data:/etc/linkding/data

volumes:
  data:
