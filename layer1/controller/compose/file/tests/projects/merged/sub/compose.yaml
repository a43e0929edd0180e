services:
  included:
    build: {target: "${TARGET}"}
    configs: [settings]
configs:
  settings: {file: settings.ini}
