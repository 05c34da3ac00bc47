# For `promtool test rules`: the archive's alerts with their real windows, one sample a minute.
rule_files: [../../../../docs/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'quoin_archive_lag_seconds{job="outage"}', values: 0+60x20}
      - {series: 'etcd_server_has_leader{job="outage"}', values: 1+0x20}
      - {series: 'quoin_archive_failures_total{job="outage"}', values: 0+20x20}
      - {series: 'quoin_archive_gap_open{job="open"}', values: 1+0x20}
      - {series: 'quoin_archive_gaps_total{job="closed"}', values: 0+0x70 1+0x80}
      # None of these may fire.
      - {series: 'quoin_archive_lag_seconds{job="cut-off"}', values: 0+60x20}
      - {series: 'etcd_server_has_leader{job="cut-off"}', values: 0+0x20}
      - {series: 'quoin_archive_lag_seconds{job="healthy"}', values: 10+0x20}
      - {series: 'etcd_server_has_leader{job="healthy"}', values: 1+0x20}
      - {series: 'quoin_archive_failures_total{job="brief"}', values: 0+0x17 20+0x5}
      - {series: 'quoin_archive_gaps_total{job="restart"}', values: 2+0x70 0 2+0x80}
    promql_expr_test:
      - expr: &firing count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="quoinArchiveLags", job="outage"}', value: 1}
          - {labels: '{alertname="quoinArchiveFails", job="outage"}', value: 1}
          - {labels: '{alertname="quoinArchiveGap", job="open"}', value: 1}
      - expr: *firing
        eval_time: 75m
        exp_samples:
          - {labels: '{alertname="quoinArchiveGap", job="closed"}', value: 1}
      - expr: *firing
        eval_time: 131m
        exp_samples: []
  - interval: 1m
    input_series:
      - {series: 'quoin_archive_check_failing{job="red"}', values: 1+0x100}
      - {series: 'etcd_server_has_leader{job="red"}', values: 1+0x100}
      - {series: 'quoin_archive_check_last_success_timestamp_seconds{job="stale"}', values: 0+0x100}
      - {series: 'quoin_archive_check_interval_seconds{job="stale"}', values: 600+0x100}
      # None of these may fire.
      - {series: 'quoin_archive_check_last_success_timestamp_seconds{job="fresh"}', values: 0+60x100}
      - {series: 'quoin_archive_check_interval_seconds{job="fresh"}', values: 600+0x100}
      - {series: 'quoin_archive_check_last_success_timestamp_seconds{job="off"}', values: 0+0x100}
      - {series: 'quoin_archive_check_interval_seconds{job="off"}', values: 0+0x100}
    promql_expr_test:
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="quoinArchiveDoesNotRestore", job="red"}', value: 1}
          - {labels: '{alertname="quoinArchiveUnchecked", job="stale"}', value: 1}
  - interval: 4m
    input_series:
      - {series: 'quoin_forked_peers{job="split"}', values: 1+0x2600}
      - {series: 'quoin_alarm_refuses_writes{job="tied"}', values: 1+0x2600}
      - {series: 'quoin_client_connections_available{job="crowded"}', values: 0+0x2600}
      - {series: 'quoin_backend_damaged{job="rotten"}', values: 1+0x2600}
      - {series: 'quoin_clock_offset_seconds{job="slow"}', values: -600+0x2600}
      - {series: 'quoin_set_aside_bytes{job="kept"}', values: 9+0x2600}
      - {series: 'quoin_upgrade_finalized{job="waits"}', values: 0+0x2600}
      - {series: 'quoin_backend_step_seconds{job="hung"}', values: 0+240x2600}
      - {series: 'quoin_volume_available_bytes{job="full"}', values: 100000000+0x2600}
      - {series: 'quoin_volume_shortfall_bytes{job="small"}', values: 9+0x2600}
      - {series: 'quoin_stall_seconds{job="stuck", part="raft"}', values: 40+0x2600}
      - {series: 'quoin_self_repair_timestamp_seconds{job="today"}', values: 600000+0x2600}
      - {series: 'quoin_space_compactions_total{job="tight"}', values: 0+1x2600}
      # None of these may fire.
      - {series: 'quoin_stall_seconds{job="hung", part="backend"}', values: 40+0x2600}
      - {series: 'quoin_self_repair_timestamp_seconds{job="old"}', values: 500000+0x2600}
      - {series: 'quoin_space_compactions_total{job="eased"}', values: 7+0x2600}
      - {series: 'quoin_backend_step_seconds{job="busy"}', values: 2+0x2600}
      - {series: 'quoin_volume_available_bytes{job="roomy"}', values: 200000000+0x2600}
      - {series: 'quoin_forked_peers{job="healed"}', values: 1+0x10 0+0x2600}
      - {series: 'quoin_clock_offset_seconds{job="set"}', values: 600+0x10 0+0x2600}
      - {series: 'quoin_set_aside_bytes{job="deleted"}', values: 9+0x10 0+0x2600}
      - {series: 'quoin_upgrade_finalized{job="final"}', values: 0+0x10 1+0x2600}
    promql_expr_test:
      - expr: *firing
        eval_time: 169h
        exp_samples:
          - {labels: '{alertname="quoinAlarmRefusesWrites", job="tied"}', value: 1}
          - {labels: '{alertname="quoinConnectionsExhausted", job="crowded"}', value: 1}
          - {labels: '{alertname="quoinBackendDamaged", job="rotten"}', value: 1}
          - {labels: '{alertname="quoinClockDiffers", job="slow"}', value: 1}
          - {labels: '{alertname="quoinBackendStalls", job="hung"}', value: 1}
          - {labels: '{alertname="quoinMemberStalls", job="stuck"}', value: 1}
          - {labels: '{alertname="quoinSelfRepaired", job="today"}', value: 1}
          - {labels: '{alertname="quoinHistoryCutShort", job="tight"}', value: 1}
          - {labels: '{alertname="quoinVolumeFull", job="full"}', value: 1}
          - {labels: '{alertname="quoinVolumeTooSmall", job="small"}', value: 1}
          - {labels: '{alertname="quoinDataSetAside", job="kept"}', value: 1}
          - {labels: '{alertname="quoinHistoryForked", job="split"}', value: 1}
          - {labels: '{alertname="quoinUpgradeNotFinalized", job="waits"}', value: 1}
