# Short and long syntaxes, and YAML's own features.
version: "3.9"
name: My.Project
x-base: &base
  image: busybox
  restart: always
  environment: &environment
    A: base
x-more: &more
  restart: "no"
  user: "1000:1000"
services:
  scalars:
    <<: [*base, *more]
    environment:
      <<: *environment
      OCTAL: 0755
      NOT_OCTAL: 089
      HEX: 0x1F
      UNDERSCORE: 1_000
      FLOAT: 1.10
      EXPONENT: 1e3
      SMALL: 0.00001
      MILLIONS: 12345678.5
      HUGE: 123456789012345678901234567890
      UNSIGNED: 18446744073709551615
      WORD: yes
      BOOL: True
      TIME: 12:30:00
      TAGGED: !!str 010
      EMPTY: ""
      INHERITED:
      UNICODE: "grüße \u263A"
      FOLDED: >
        one
        two
      LITERAL: |-
        one
          two
    command: sh -c 'echo "a  b"' "" c\ d "e\"f" "g\nh" i\tj $$(k l) `m n`
    entrypoint: []
  loose:
    profiles: ["", other]
    image: busybox
    command: [
      "a", "b"
    ]
    entrypoint: "one
    two"
    healthcheck:
      test: ["CMD",
      "true"]
  operators:
    image: busybox
    command: migrate 2>/dev/null && serve
    entrypoint: ""
    network_mode: service:scalars
    volumes_from: ["storage:ro"]
    healthcheck: {test: [NONE]}
  ports:
    image: busybox
    ports:
      - 80
      - 22:22
      - 22:22/tcp
      - 53:53/UDP
      - 3000-3002
      - 9090-9091:8080-8081
      - 8000-8010:81
      - 127.0.0.1::5000
      - "[::1]:6001:6001"
      - {target: 443, published: "8443", app_protocol: https, mode: host, name: tls}
    expose: [3000, "${UNSET}", "4000-4001/udp"]
    links: [scalars, "storage:files"]
    networks:
      back: {aliases: [api], priority: 5}
      default:
    depends_on:
      storage: {condition: service_healthy, restart: true}
      debug: {condition: service_started, required: false}
  storage:
    build:
      context: ./app/../src
      args: [A=1, UNSET]
      target: final
      no_cache: true
    volumes:
      - /anonymous
      - data:/data/:ro,nocopy
      - ./conf:/etc/conf:z
      - ../files/x:/x
      - ~/y:/y
      - /var/run/docker.sock:/var/run/docker.sock
      - {type: volume, source: old, target: /sub, volume: {subpath: a/b}}
      - {type: tmpfs, target: /cache, tmpfs: {size: 1m, mode: 01777}}
    tmpfs: ["/run", "/tmp:size=64m,mode=1777,noexec"]
    secrets: [token, {source: token, target: copy, uid: "70", mode: 0400}]
    configs: [inline, {source: inline, target: /etc/inline, mode: "0644"}]
    healthcheck: {test: test -e /data, interval: 1m30s, timeout: 1.5s, start_period: 1d, retries: "3"}
    stop_grace_period: 500ms
    shm_size: 1gb
    ulimits: {nproc: 100, nofile: {soft: 1024, hard: 2048}, memlock: -1}
    privileged: true
    deploy:
      replicas: 2
      placement: {constraints: [node.role==manager]}
      restart_policy: {condition: on-failure, delay: 5s}
      resources:
        limits: {cpus: "0.25", memory: 1.5G, pids: 50}
        reservations: {memory: 20M}
  debug:
    image: busybox
    profiles: [debug]
    env_file: missing.env
networks:
  back: {internal: true}
volumes:
  data: {driver: local, driver_opts: {size: 10}}
  old: {external: {name: legacy}}
  unused:
secrets:
  token: {file: ./token.txt}
configs:
  inline: {content: "a=$${b}\n"}
