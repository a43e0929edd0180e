services:
  web:
    build: {target: dev}
    command: [debug]
    environment: {A: override, B: !reset null, C: null}
    ports: ["80:80", "443:443"]
    volumes: ["./two:/data", "./three:/more"]
    depends_on: [included]
    labels: !reset {}
    healthcheck: {test: [CMD, new]}
  removed: !reset null
---
services:
  included:
    user: nobody
