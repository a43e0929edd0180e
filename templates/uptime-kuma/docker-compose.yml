services:
  web:
    image: louislam/uptime-kuma:2.4.0-slim
    restart: always
    environment:
      UPTIME_KUMA_DB_TYPE: sqlite
    volumes:
      - data:/app/data

volumes:
  data:
