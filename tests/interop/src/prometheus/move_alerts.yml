# For `promtool test rules`: the alerts of a move with their real windows, one sample a minute.
rule_files: [../../../../docs/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'quoin_move_lag_seconds{job="outage"}', values: 0+60x10}
      - {series: 'quoin_move_has_problem{job="outage"}', values: 0 1 0 1 0 1 0 1 0 1 0}
      - {series: 'etcd_server_has_leader{job="outage"}', values: 1+0x10}
      - {series: 'quoin_move_stray_revisions{job="stray"}', values: 0+0x9 1}
      - {series: 'quoin_move_phase{job="cutting"}', values: 3+0x10}
      - {series: 'quoin_move_phase{job="fenced"}', values: 6+0x10}
      - {series: 'quoin_move_phase{job="deposed"}', values: 7+0x10}
      - {series: 'quoin_move_phase{job="restarted"}', values: 2+0x10}
      - {series: 'quoin_move_lag_seconds{job="restarted"}', values: 0+0x10}
      - {series: 'etcd_server_has_leader{job="restarted"}', values: 1+0x10}
      # None of these may fire.
      - {series: 'quoin_move_lag_seconds{job="cut-off"}', values: 0+60x10}
      - {series: 'etcd_server_has_leader{job="cut-off"}', values: 0+0x10}
      - {series: 'quoin_move_phase{job="open"}', values: 4+0x10}
      - {series: 'quoin_move_phase{job="brief"}', values: 2+0x9 3}
      - {series: 'quoin_move_lag_seconds{job="brief"}', values: 1+0x10}
      - {series: 'quoin_move_has_problem{job="brief"}', values: 0+0x7 1 1 0}
      - {series: 'etcd_server_has_leader{job="brief"}', values: 1+0x10}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="quoinMoveLags", job="restarted"}', value: 1}
          - {labels: '{alertname="quoinMoveLags", job="outage"}', value: 1}
          - {labels: '{alertname="quoinMoveHasProblem", job="outage"}', value: 1}
          - {labels: '{alertname="quoinMoveStrayRevisions", job="stray"}', value: 1}
          - {labels: '{alertname="quoinMoveBlocksWrites", job="cutting"}', value: 1}
          - {labels: '{alertname="quoinMoveBlocksWrites", job="fenced"}', value: 1}
          - {labels: '{alertname="quoinMoveBlocksWrites", job="deposed"}', value: 1}
