services:
  web:
    image: louislam/uptime-kuma:${VERSION}-slim
    restart: always
    environment:
      UPTIME_KUMA_DB_TYPE: sqlite
    volumes:
      - data:/app/data

volumes:
  data:
