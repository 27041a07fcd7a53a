# For `promtool test rules`: each alert fires in its case, no sooner than it should, and for no other series.
rule_files: [../../../packaging/monitoring/alerts.yml]
evaluation_interval: 30s
tests:
  - name: a server is down, and then the leader too
    interval: 1m
    input_series:
      - {series: 'up{job="jangada", instance="a"}', values: 1 0 0 0 0 0 0}
      - {series: 'up{job="jangada", instance="b"}', values: 1 1 1 1 0 0 0}
      - {series: 'up{job="node", instance="c"}', values: 0x6}
      - {series: 'jangada_raft_is_leader{job="jangada", instance="b"}', values: 1 1 1 1 stale}
      - {series: 'jangada_raft_is_leader{job="other-jangada", instance="d"}', values: 1x6}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 90s}
    alert_rule_test:
      - alertname: JangadaServerDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: jangada, instance: a, severity: warning}
            exp_annotations:
              summary: a is not responding.
              description: Start or replace the server. One more failure may stop the cluster.
      - {alertname: JangadaNoLeader, eval_time: 4m}
      - alertname: JangadaNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: jangada, severity: critical}
            exp_annotations:
              summary: jangada has no leader, so it accepts no writes.
              description: Too many servers are down, are disconnected or have lost their data. Run `jangada doctor`.

  - name: servers answer, but none leads
    interval: 1m
    input_series:
      - {series: 'up{job="jangada", instance="a"}', values: 1x2}
      - {series: 'jangada_raft_is_leader{job="jangada", instance="a"}', values: 0x2}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: [{labels: '{alertname="JangadaNoLeader"}', value: 1}]

  - name: peers
    interval: 1m
    input_series:
      - {series: 'jangada_peer_connected{peer="2"}', values: 0x12}
      - {series: 'jangada_peer_connected{peer="3"}', values: 0 0 1x10}
      - {series: 'jangada_peer_lag_entries{peer="2"}', values: 100001x12}
      - {series: 'jangada_peer_lag_entries{peer="3"}', values: 100000x12}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 90s}
      - expr: count by (alertname, peer) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{alertname="JangadaPeerDisconnected", peer="2"}', value: 1}]
      - expr: count by (alertname, peer) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="JangadaPeerDisconnected", peer="2"}', value: 1}
          - {labels: '{alertname="JangadaPeerLags", peer="2"}', value: 1}

  - name: disks that fill up
    interval: 5m
    input_series:
      # These two lose 28.8 GB a day. After seven hours, they have 3.9 and 4.1 days left.
      - {series: 'jangada_disk_free_bytes{instance="soon"}', values: 120e9-1e8x84}
      - {series: 'jangada_disk_free_bytes{instance="later"}', values: 126e9-1e8x84}
      - {series: 'jangada_disk_free_bytes{instance="one upload"}', values: 100e9x6 10e9x77}
      - {series: 'jangada_disk_free_bytes{instance="new"}', values: _x48 100e9-1e9x36}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6h55m}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7h
        exp_samples: [{labels: '{alertname="JangadaDiskFillsUp", instance="soon"}', value: 1}]

  - name: a job that is ill, and one that is just within the limits
    interval: 1m
    input_series:
      - {series: 'jangada_elections_total{job="ill", instance="a"}', values: 0+1x6}
      - {series: 'jangada_elections_total{job="ill", instance="b"}', values: 0+1x6}
      - {series: 'jangada_elections_total{job="well"}', values: 100+1x6}
      - {series: 'jangada_disk_full{job="ill"}', values: 1x6}
      - {series: 'jangada_disk_full{job="well"}', values: 0x6}
      - {series: 'jangada_disk_free_bytes{job="ill"}', values: 536870911x6}
      - {series: 'jangada_disk_free_bytes{job="well"}', values: 536870912x6}
      - {series: 'jangada_chunks_repaired_total{job="ill"}', values: 0 1x5}
      - {series: 'jangada_chunks_repaired_total{job="well"}', values: 3x6}
      - {series: 'jangada_corrupted_files{job="ill"}', values: 1x6}
      - {series: 'jangada_corrupted_files{job="well"}', values: 0x6}
      - {series: 'jangada_store_bytes{job="ill"}', values: 81x6}
      - {series: 'jangada_store_max_bytes{job="ill"}', values: 100x6}
      - {series: 'jangada_store_bytes{job="well"}', values: 80x6}
      - {series: 'jangada_store_max_bytes{job="well"}', values: 100x6}
      - {series: 'jangada_store_files{job="crowded"}', values: 81x6}
      - {series: 'jangada_store_max_files{job="crowded"}', values: 100x6}
      - {series: 'jangada_store_files{job="well"}', values: 80x6}
      - {series: 'jangada_store_max_files{job="well"}', values: 100x6}
      # 30 days are 2,592,000 s, and the clock of this test starts at 0.
      - {series: 'jangada_certificate_valid_until_seconds{job="ill"}', values: 2592300x6}
      - {series: 'jangada_certificate_valid_until_seconds{job="well"}', values: 2592400x6}
      - {series: 'jangada_setup_warnings{job="ill"}', values: 1x6}
      - {series: 'jangada_setup_warnings{job="well"}', values: 0 0 1x4}
      - {series: 'jangada_archive_enabled{job="unset"}', values: 1x6}
      - {series: 'jangada_archive_enabled{job="well"}', values: 1x6}
      - {series: 'jangada_archive_interval_seconds{job="ill"}', values: 60x6}
      - {series: 'jangada_archive_interval_seconds{job="well"}', values: 60x6}
      - {series: 'jangada_archive_lag_seconds{job="ill"}', values: 961x6}
      - {series: 'jangada_archive_lag_seconds{job="well"}', values: 960x6}
      - {series: 'jangada_archive_failing{job="ill"}', values: 1x6}
      - {series: 'jangada_archive_failing{job="well"}', values: 0 0 1x4}
      - {series: 'jangada_data_missing{job="ill"}', values: 1x6}
      - {series: 'jangada_data_missing{job="well"}', values: 0x6}
      - {series: 'jangada_s3_foreign_keys{job="ill"}', values: 1x6}
      - {series: 'jangada_s3_foreign_keys{job="well"}', values: 0x6}
      - {series: 'jangada_s3_requests_total{job="ill", status="5xx"}', values: 0+6x6}
      - {series: 'jangada_s3_requests_total{job="ill", status="2xx"}', values: 0+94x6}
      - {series: 'jangada_s3_requests_total{job="well", status="5xx"}', values: 0+4x6}
      - {series: 'jangada_s3_requests_total{job="well", status="4xx"}', values: 0+46x6}
      - {series: 'jangada_s3_requests_total{job="well", status="501"}', values: 0+50x6}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="JangadaFrequentElections", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaDiskFull", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaDiskNearlyFull", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaDiskLosesData", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaCorruptedFiles", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaStoreNearlyFull", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaStoreNearlyFull", job="crowded"}', value: 1}
          - {labels: '{alertname="JangadaCertificateExpires", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaSetupWarning", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaArchiveBehind", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaArchiveBehind", job="unset"}', value: 1}
          - {labels: '{alertname="JangadaArchiveFailing", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaDataMissing", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaS3SecretDiffers", job="ill"}', value: 1}
          - {labels: '{alertname="JangadaS3Errors", job="ill"}', value: 1}
