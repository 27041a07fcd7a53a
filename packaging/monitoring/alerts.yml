# Alert rules for Prometheus. They take each job whose name contains `jangada` for one cluster.
groups:
  - name: jangada
    rules:
      - alert: JangadaServerDown
        # doctor: down
        expr: up{job=~".*jangada.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: Start it, or replace it. One more failure may stop the cluster.

      # Also holds when no server answers at all.
      - alert: JangadaNoLeader
        # doctor: no_leader
        expr: max by (job) (up{job=~".*jangada.*"}) unless on (job) jangada_raft_is_leader == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader, so nothing is written."
          description: Too few servers run, or reach each other. `jangada status` says which.

      - alert: JangadaPeerDisconnected
        # doctor: no_link
        expr: jangada_peer_connected == 0
        # A server that was removed is forgotten after a minute.
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to server {{ $labels.peer }}."
          description: It is down or cut off. The logs of both say why.

      - alert: JangadaPeerLags
        # doctor: lags
        expr: jangada_peer_lag_entries > 100000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.peer }} of {{ $labels.job }} does not keep up."
          description: Check its disk, its machine and its network.

      - alert: JangadaFrequentElections
        # doctor: frequent_elections
        expr: sum by (job) (increase(jangada_elections_total[1h])) > 10
        labels: {severity: warning}
        annotations:
          summary: "The leaders of {{ $labels.job }} do not last."
          description: Disks or links are slow, or `election-timeout` is too short for them.

      - alert: JangadaDiskFull
        # doctor: disk_fills
        expr: jangada_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: The server acknowledges nothing until there is space. Enlarge the disk, or delete files.

      # The trend of a day evens out snapshots and nightly jobs. That of the last hours ends the alert
      # after a single large upload. A server's first hours, in which it catches up, are no trend.
      - alert: JangadaDiskFillsUp
        # doctor: disk_fills
        expr: >-
          predict_linear(jangada_disk_free_bytes[1d], 4 * 86400) < 0
          and predict_linear(jangada_disk_free_bytes[6h], 4 * 86400) < 0
          and jangada_disk_free_bytes offset 6h
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "At this rate, the disk of {{ $labels.instance }} is full within four days."
          description: Enlarge the disk, or delete files.

      - alert: JangadaDiskNearlyFull
        # doctor: disk_fills
        expr: jangada_disk_free_bytes < 512 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B left."
          description: Enlarge the disk, or delete files.

      - alert: JangadaDiskLosesData
        # doctor: disk_loses_data
        expr: increase(jangada_chunks_repaired_total[7d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has lost data."
          description: The other servers still had it. Replace the disk.

      - alert: JangadaStoreNearlyFull
        # doctor: store_fills
        expr: >-
          max by (job) (jangada_store_bytes / jangada_store_max_bytes) > 0.8
          or max by (job) (jangada_store_files / jangada_store_max_files) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is at {{ $value | humanizePercentage }} of its limit of bytes or files."
          description: A full store refuses writes, however much space the disks have. Delete files.

      - alert: JangadaCertificateExpires
        # doctor: certificate_ends
        expr: jangada_certificate_valid_until_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }}, or of its authority, expires within 30 days."
          description: Renew it with `jangada cert renew`. The server needs no restart.

      - alert: JangadaSetupWarning
        # doctor: setup
        expr: jangada_setup_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Others may refuse {{ $labels.instance }} or fail to reach it, or it did not load a changed file."
          description: Its log says why, and so does `jangada serve --check`.

      # Only the leader reports the lag. The second case is a leader without the setting `archive`.
      - alert: JangadaArchiveBehind
        # doctor: archive_behind
        expr: >-
          max by (job) (jangada_archive_lag_seconds - jangada_archive_interval_seconds) > 900
          or max by (job) (jangada_archive_enabled) unless on (job) jangada_archive_lag_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The archive of {{ $labels.job }} lacks the latest changes."
          description: Run `jangada doctor` for the age of the last point, and the cause.

      - alert: JangadaArchiveFailing
        # doctor: archive_behind
        expr: max by (job) (jangada_archive_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The store of the archive of {{ $labels.job }} fails requests, or has lost an object."
          description: Run `jangada doctor` for the cause.

      - alert: JangadaS3SecretDiffers
        # doctor: setup
        expr: jangada_s3_foreign_keys > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value }} access keys, which were made with another `s3-secret`."
          description: Give all servers the same file, and restart them. Revoke the keys of a secret that was replaced.

      # A request for a feature that is not supported has the status "501", and is no failure.
      - alert: JangadaS3Errors
        # doctor: s3_errors
        expr: >-
          sum by (job) (rate(jangada_s3_requests_total{status="5xx"}[5m]))
          / sum by (job) (rate(jangada_s3_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} fails {{ $value | humanizePercentage }} of its S3 requests."
          description: It is overloaded or full, or a server that is cut off still gets requests.
