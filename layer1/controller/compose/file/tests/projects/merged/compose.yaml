# Override files, extends and include.
include: [sub/compose.yaml]
services:
  web:
    extends: {file: base/common.yaml, service: app}
    command: serve --port 80
    environment: {A: web, B: web, C: web}
    ports: ["80:80"]
    volumes: ["./one:/data"]
    depends_on: {included: {condition: service_healthy}}
    labels: {a: b}
  worker:
    extends: web
    ports: !reset []
    environment: !override {ONLY: this}
  removed:
    image: busybox
