# One S3 server at http://localhost:9000. docs/standalone.md describes it.
name: jangada

services:
  jangada:
    build:
      context: ..
      dockerfile: packaging/Containerfile
    environment:
      JANGADA_S3_ACCESS_KEY: ${JANGADA_S3_ACCESS_KEY:?choose an access key}
      # With `secrets: [key]`, use `JANGADA_S3_SECRET_KEY_FILE: /run/secrets/key` instead.
      JANGADA_S3_SECRET_KEY: ${JANGADA_S3_SECRET_KEY:?choose a secret of 8 or more characters}
      JANGADA_BUCKETS: ${JANGADA_BUCKETS:-}
    ports:
      - "127.0.0.1:9000:9000"
    volumes:
      - data:/var/lib/jangada
    read_only: true
    restart: unless-stopped

volumes:
  data:
