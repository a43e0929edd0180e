# Interpolation, env files and profiles.
services:
  app:
    image: app:${TAG:-latest}
    profiles: [extra]
    ports: ["${PORT}:80", "${UNSET}:81"]
    scale: ${COUNT:-2}
    mem_limit: ${MEMORY-64m}
    volumes: ["${PWD}/conf:/conf"]
    env_file:
      - service.env
      - {path: raw.env, format: raw}
      - {path: missing.env, required: false}
    labels: [a=b=c, bare]
    environment:
      - OWN=wins
      - REMOVED
      - EXPORTED
      - COLON
      - HASH
      - SINGLE
      - DOUBLE
      - LINES
      - REFERENCE
      - PLAIN=$SET.${SET}.$UNSET.$$SET.$.$1.$
      - DEFAULT=${EMPTY:-a}.${EMPTY-b}.${UNSET-c}.${SET:-d}
      - ALTERNATIVE=${EMPTY:+a}.${EMPTY+b}.${UNSET+c}.${SET:+d}
      - REQUIRED=${SET:?a}.${EMPTY?b}
      - NESTED=${UNSET:-${EMPTY:-${SET}}}.${SET:-${UNSET:?unused}}
      - BRACES=${UNSET:-{"a":{"b":1}}}.${UNSET:-{}}
      - PROJECT=${COMPOSE_PROJECT_NAME}
      - ${SET}_NAME=computed
    secrets: [variable]
secrets:
  variable: {environment: SET}
