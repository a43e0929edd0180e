services:
  root:
    build: .
    env_file: common.env
  app:
    extends: root
    volumes: ["./conf:/conf"]
    healthcheck: {test: [CMD, old], retries: 2}
