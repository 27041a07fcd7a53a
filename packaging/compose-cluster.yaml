# Three S3 servers at http://localhost:9000, 9001 and 9002. docs/standalone.md describes them.
name: jangada-cluster

x-image: &image
  build:
    context: ..
    dockerfile: packaging/Containerfile
  read_only: true

x-server: &server
  <<: *image
  environment:
    JANGADA_S3_ACCESS_KEY: ${JANGADA_S3_ACCESS_KEY:?choose an access key}
    JANGADA_S3_SECRET_KEY: ${JANGADA_S3_SECRET_KEY:?choose a secret of 8 or more characters}
    JANGADA_BUCKETS: ${JANGADA_BUCKETS:-}
    JANGADA_DATA: /var/lib/jangada/data
    JANGADA_S3_CERT: "off"
    # For commands such as `docker compose exec s1 jangada status`.
    JANGADA_ENDPOINTS: https://s1:8500,https://s2:8500,https://s3:8500
    JANGADA_CACERT: /etc/jangada/ca.pem
    JANGADA_TOKEN_FILE: /etc/jangada/admin.token
  depends_on:
    setup:
      condition: service_completed_successfully
  restart: unless-stopped

services:
  # Generates the certificates, tokens and settings once, and gives each server only its own. It
  # runs as root, which owns new volumes. With HTTP on port 8500, S3 is on 9000.
  setup:
    <<: *image
    user: "0:0"
    working_dir: /var/lib/jangada
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        test -d prod/client || jangada cluster create s1:8500,s2:8500,s3:8500 --s3 --dir prod
        for server in 1 2 3; do
          cp prod/$$server/* prod/client/admin.token /config/$$server
        done
        chown -R 65532:65532 /config/*
    healthcheck:
      disable: true
    volumes:
      - setup:/var/lib/jangada
      - config1:/config/1
      - config2:/config/2
      - config3:/config/3

  s1:
    <<: *server
    command: [serve, --config, /etc/jangada/1.toml]
    ports:
      - "127.0.0.1:9000:9000"
    volumes:
      - config1:/etc/jangada:ro
      - data1:/var/lib/jangada

  s2:
    <<: *server
    command: [serve, --config, /etc/jangada/2.toml]
    ports:
      - "127.0.0.1:9001:9000"
    volumes:
      - config2:/etc/jangada:ro
      - data2:/var/lib/jangada

  s3:
    <<: *server
    command: [serve, --config, /etc/jangada/3.toml]
    ports:
      - "127.0.0.1:9002:9000"
    volumes:
      - config3:/etc/jangada:ro
      - data3:/var/lib/jangada

volumes:
  setup:
  config1:
  config2:
  config3:
  data1:
  data2:
  data3:
