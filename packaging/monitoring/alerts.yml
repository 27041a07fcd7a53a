# Alert rules for Prometheus. They treat each job whose name contains `jangada` as one cluster.
groups:
  - name: jangada
    rules:
      - alert: JangadaServerDown
        # doctor: down
        expr: up{job=~".*jangada.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding."
          description: Start or replace the server. One more failure may stop the cluster.

      # This also fires when no server responds at all.
      - alert: JangadaNoLeader
        # doctor: no_leader
        expr: max by (job) (up{job=~".*jangada.*"}) unless on (job) jangada_raft_is_leader == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader, so it accepts no writes."
          description: Too many servers are down, are disconnected or have lost their data. Run `jangada doctor`.

      - alert: JangadaPeerDisconnected
        # doctor: no_link
        expr: jangada_peer_connected == 0
        # A server that was removed is forgotten after a minute.
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to server {{ $labels.peer }}."
          description: The peer is down or unreachable. Check the logs of both servers.

      - alert: JangadaPeerLags
        # doctor: lags
        expr: jangada_peer_lag_entries > 100000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.peer }} of {{ $labels.job }} is far behind the leader."
          description: Check the server's disk, host and network.

      - alert: JangadaFrequentElections
        # doctor: frequent_elections
        expr: sum by (job) (increase(jangada_elections_total[1h])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had more than 10 elections in the last hour."
          description: Look for a slow disk or network, or raise `election-timeout`.

      - alert: JangadaDiskFull
        # doctor: disk_fills
        expr: jangada_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: The server acknowledges no writes until it has free space. Enlarge the disk, or delete files.

      # The trend of a day evens out snapshots and nightly jobs. The six-hour trend clears the alert
      # after a single large upload. A server's first hours, in which it catches up, are ignored.
      - alert: JangadaDiskFillsUp
        # doctor: disk_fills
        expr: >-
          predict_linear(jangada_disk_free_bytes[1d], 4 * 86400) < 0
          and predict_linear(jangada_disk_free_bytes[6h], 4 * 86400) < 0
          and jangada_disk_free_bytes offset 6h
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "At this rate, the disk of {{ $labels.instance }} will be full within four days."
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
          description: The data was repaired. Replace the disk.

      - alert: JangadaCorruptedFiles
        # doctor: corrupted_files
        expr: jangada_corrupted_files > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read {{ $value }} files."
          description: Run `jangada doctor` for their names. Upload, restore or delete them, and replace the disk.

      - alert: JangadaStoreNearlyFull
        # doctor: store_fills
        expr: >-
          max by (job) (jangada_store_bytes / jangada_store_max_bytes) > 0.8
          or max by (job) (jangada_store_files / jangada_store_max_files) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} is at {{ $value | humanizePercentage }} of its limit of bytes or files."
          description: A full file store refuses writes even if the disks have free space. Delete files, or raise the limit with `jangada limits`.

      - alert: JangadaCertificateExpires
        # doctor: certificate_ends
        expr: jangada_certificate_valid_until_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }}, or of its CA, expires within 30 days."
          description: Renew a server certificate with `jangada cert renew`, or replace the CA with `jangada cert rotate`. No restart is needed.

      - alert: JangadaSetupWarning
        # doctor: setup
        expr: jangada_setup_warnings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a problem with its certificates, tokens or addresses."
          description: Others may reject the server or fail to reach it, or it could not reload a file. Read its log, or run `jangada serve --check`.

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
          description: Run `jangada doctor` to see the cause and the age of the last restore point.

      - alert: JangadaArchiveFailing
        # doctor: archive_behind
        expr: max by (job) (jangada_archive_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.job }} has an error or a warning, such as a failed request or a missing object."
          description: Run `jangada doctor` to see the cause.

      - alert: JangadaDataMissing
        # doctor: data_missing
        expr: max by (job) (jangada_data_missing) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} started without its data, and serves no files."
          description: Mount the data volumes, or restore from the archive. `jangada doctor` has the steps.

      - alert: JangadaS3SecretDiffers
        # doctor: setup
        expr: jangada_s3_foreign_keys > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value }} access keys that were created with a different `s3-secret`."
          description: Give all servers the same `s3-secret` file, and restart them. If you replaced the secret on purpose, revoke the old access keys.

      # A request for a feature that is not supported has the status "501", and does not count as a failure.
      - alert: JangadaS3Errors
        # doctor: s3_errors
        expr: >-
          sum by (job) (rate(jangada_s3_requests_total{status="5xx"}[5m]))
          / sum by (job) (rate(jangada_s3_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} fails {{ $value | humanizePercentage }} of its S3 requests."
          description: The cluster is overloaded or full, or a disconnected server still receives requests. Run `jangada doctor`.
