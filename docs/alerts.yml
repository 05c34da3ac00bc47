# Prometheus alerting rules for Quoin; name this file under `rule_files`.
#
# They expect one scrape job per cluster, with "etcd" in its name. The group `etcd` has the alert
# names, metrics and thresholds of etcd's monitoring mixin (contrib/mixin), so it also fits an etcd.
groups:
  - name: etcd
    rules:
      # The second half finds a member that Prometheus reaches but its peers do not.
      - alert: etcdMembersDown
        expr: >
          max without (endpoint) (
            sum without (instance) (up{job=~".*etcd.*"} == bool 0) > 0
            or count without (To) (
              sum without (instance) (rate(etcd_network_peer_sent_failures_total{job=~".*etcd.*"}[2m])) > 0.01
            )
          ) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} member(s) cannot be reached."
          runbook: docs/runbook.md#etcdmembersdown

      - alert: etcdInsufficientMembers
        expr: >
          sum without (instance) (up{job=~".*etcd.*"} == bool 1)
          < (count without (instance) (up{job=~".*etcd.*"}) + 1) / 2
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: only {{ $value }} member(s) answer, which is no quorum."
          runbook: docs/runbook.md#etcdinsufficientmembers

      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so it cannot write."
          runbook: docs/runbook.md#etcdnoleader

      - alert: etcdHighNumberOfLeaderChanges
        expr: >
          increase((
            max without (instance) (etcd_server_leader_changes_seen_total{job=~".*etcd.*"})
            or 0 * absent(etcd_server_leader_changes_seen_total{job=~".*etcd.*"})
          )[15m:1m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} keeps electing leaders. Check disks, network and CPU."
          runbook: docs/runbook.md#etcdhighnumberofleaderchanges

      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: >
          100 * sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{job=~".*etcd.*",
            grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails over 1% of its {{ $labels.grpc_method }} calls."
          runbook: docs/runbook.md#etcdhighnumberoffailedgrpcrequests

      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: >
          100 * sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{job=~".*etcd.*",
            grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m])) > 5
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails over 5% of its {{ $labels.grpc_method }} calls."
          runbook: docs/runbook.md#etcdhighnumberoffailedgrpcrequests

      # Members export this histogram only with --metrics=extensive.
      - alert: etcdGRPCRequestsSlow
        expr: >
          histogram_quantile(0.99, sum without (grpc_type) (rate(
            grpc_server_handling_seconds_bucket{job=~".*etcd.*", grpc_type="unary", grpc_method!="Defragment"}[5m]
          ))) > 0.15
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: one {{ $labels.grpc_method }} in 100 takes {{ $value | humanizeDuration }}."
          runbook: docs/runbook.md#etcdgrpcrequestsslow

      - alert: etcdMemberCommunicationSlow
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*etcd.*"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: round trips to {{ $labels.To }} take up to {{ $value | humanizeDuration }}."
          runbook: docs/runbook.md#etcdmembercommunicationslow

      - alert: etcdHighNumberOfFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job=~".*etcd.*"}[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} writes a second end without an outcome."
          runbook: docs/runbook.md#etcdhighnumberoffailedproposals

      - alert: etcdHighFsyncDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: one sync of the log in 100 takes over half a second."
          runbook: docs/runbook.md#etcdhighfsyncdurations

      - alert: etcdHighFsyncDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m])) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: one sync of the log in 100 takes over a second."
          runbook: docs/runbook.md#etcdhighfsyncdurations

      - alert: etcdHighCommitDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{job=~".*etcd.*"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: commits of the backend take up to {{ $value | humanizeDuration }}."
          runbook: docs/runbook.md#etcdhighcommitdurations

      - alert: etcdDatabaseQuotaLowSpace
        expr: >
          100 * (last_over_time(quoin_quota_used_bytes{job=~".*etcd.*"}[5m])
          or last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[5m]))
          / last_over_time(etcd_server_quota_backend_bytes{job=~".*etcd.*"}[5m]) > 95
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is about to refuse writes. Compact, or raise --quota-backend-bytes and the volume's size."
          runbook: docs/runbook.md#etcddatabasequotalowspace

      # Drop this rule if the quota is disabled: the metric is -1 then.
      - alert: etcdExcessiveDatabaseGrowth
        expr: >
          (predict_linear(quoin_quota_used_bytes{job=~".*etcd.*"}[4h], 4 * 3600)
          or predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[4h], 4 * 3600))
          > etcd_server_quota_backend_bytes{job=~".*etcd.*"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will reach its quota within four hours at this rate."
          runbook: docs/runbook.md#etcdexcessivedatabasegrowth

      - alert: etcdDatabaseHighFragmentationRatio
        expr: >
          last_over_time(etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"}[5m])
          / last_over_time(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[5m]) < 0.5
          and etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"} > 100 * 1024 * 1024
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses less than half of its files. Run `quoinctl defrag`."
          runbook: docs/runbook.md#etcddatabasehighfragmentationratio

  - name: quoin
    rules:
      - alert: quoinMemberQuarantined
        expr: quoin_state_digest_quarantined == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a wrong state and serves nothing. Run `quoinctl member repair`."
          runbook: docs/runbook.md#quoinmemberquarantined

      - alert: quoinAlarmRefusesWrites
        expr: quoin_alarm_refuses_writes == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes because of an alarm. Run `quoinctl status`."
          runbook: docs/runbook.md#quoinalarmrefuseswrites

      - alert: quoinBackendDamaged
        expr: quoin_backend_damaged == 1 unless quoin_state_digest_quarantined == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read all its data, and no member can take over. Bring the others back, or restore a backup."
          runbook: docs/runbook.md#quoinbackenddamaged

      - alert: quoinClockDiffers
        expr: quoin_clock_offset_seconds != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from its peers'. Check the time service on all machines."
          runbook: docs/runbook.md#quoinclockdiffers

      - alert: quoinDiskStalls
        expr: increase(quoin_raft_disk_stalls_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a write of the log took longer than the election timeout."
          runbook: docs/runbook.md#quoindiskstalls

      - alert: quoinBackendStalls
        expr: quoin_backend_step_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the volume of the data does not answer, so writes will stop."
          runbook: docs/runbook.md#quoinbackendstalls

      - alert: quoinMemberStalls
        expr: quoin_stall_seconds{part!="backend"} > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.part }} stands still. Check the disks, and restart the member if this lasts."
          runbook: docs/runbook.md#quoinmemberstalls

      - alert: quoinConnectionsExhausted
        expr: quoin_client_connections_available == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts no more clients. Find the one that leaks connections, or raise the limit of open files."
          runbook: docs/runbook.md#quoinconnectionsexhausted

      - alert: quoinSelfRepaired
        expr: quoin_self_repair_timestamp_seconds > 0 and time() - quoin_self_repair_timestamp_seconds < 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has replaced its damaged {{ $labels.cause }}. Check its disk: it makes one repair a day."
          runbook: docs/runbook.md#quoinselfrepaired

      - alert: quoinHistoryCutShort
        expr: increase(quoin_space_compactions_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the store keeps less history than its retention. Raise --quota-backend-bytes."
          runbook: docs/runbook.md#quoinhistorycutshort

      - alert: quoinVolumeFull
        expr: quoin_volume_available_bytes < 128 * 1024 * 1024
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a volume has {{ $value | humanize1024 }}B free, and the member stops when it is full."
          runbook: docs/runbook.md#quoinvolumefull

      - alert: quoinVolumeTooSmall
        expr: quoin_volume_shortfall_bytes > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the data volume lacks {{ $value | humanize1024 }}B to receive a snapshot or to restore."
          runbook: docs/runbook.md#quoinvolumetoosmall

      - alert: quoinCertificateExpiresSoon
        expr: quoin_tls_certificate_expiry_days < 30
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a {{ $labels.side }} certificate expires in {{ $value | humanize }} days."
          runbook: docs/runbook.md#quoincertificateexpiressoon

      - alert: quoinTlsReloadFailing
        expr: quoin_tls_reload_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load a {{ $labels.side }} TLS file, and would not start again. Its log names the file."
          runbook: docs/runbook.md#quointlsreloadfailing

      - alert: quoinPeerRedialFailing
        expr: quoin_peer_redials_failing > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open new connections to a peer, so a restart or an election could stop all writes."
          runbook: docs/runbook.md#quoinpeerredialfailing

      - alert: quoinKeyFileFailing
        expr: quoin_encryption_key_file_failing > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its key file, and would not start again. Put the file back before any restart."
          runbook: docs/runbook.md#quoinkeyfilefailing

      - alert: quoinStartFileFailing
        expr: quoin_start_file_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The next start of {{ $labels.instance }} may fail or do harm because of --{{ $labels.flag }}. Its log has the cause."
          runbook: docs/runbook.md#quoinstartfilefailing

      - alert: quoinAuditLinesLost
        expr: increase(quoin_audit_lost_lines_total[15m]) > 0 or min_over_time(quoin_audit_failing[1m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log, or has dropped lines of it."
          runbook: docs/runbook.md#quoinauditlineslost

      - alert: quoinHistoryForked
        expr: quoin_forked_peers > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a peer has another history, and each side may lack acknowledged writes. `quoinctl endpoint status` names it."
          runbook: docs/runbook.md#quoinhistoryforked

      - alert: quoinDataSetAside
        expr: quoin_set_aside_bytes > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.path }} may have writes that the cluster lacks. Run `quoinctl recover --plan` on it."
          runbook: docs/runbook.md#quoindatasetaside

      - alert: quoinUpgradeNotFinalized
        expr: max by (job) (quoin_upgrade_finalized) == 0
        for: 7d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the upgrade is not finalized, so its new formats and checks are off. Run `quoinctl upgrade status`."
          runbook: docs/runbook.md#quoinupgradenotfinalized

      # Keep the threshold well above --archive-interval. A member without a leader is left out,
      # because it does not learn of uploads.
      - alert: quoinArchiveLags
        expr: max by (job) (quoin_archive_lag_seconds and etcd_server_has_leader == 1) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the archive is {{ $value | humanizeDuration }} behind. See the leader's log."
          runbook: docs/runbook.md#quoinarchivelags

      # The count is replicated. increase() would read a member that replays its log as a new gap.
      - alert: quoinArchiveGap
        expr: >
          max by (job) (quoin_archive_gap_open) == 1
          or max by (job) (quoin_archive_gaps_total) > max by (job) (quoin_archive_gaps_total offset 1h)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: some revisions cannot be restored. Run `quoinctl archive list`."
          runbook: docs/runbook.md#quoinarchivegap

      - alert: quoinArchiveDoesNotRestore
        expr: max by (job) (quoin_archive_check_failing and etcd_server_has_leader == 1) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: an unattended restore would not bring this cluster back. See the members' logs, and run `quoinctl archive verify`."
          runbook: docs/runbook.md#quoinarchivedoesnotrestore

      # The hour covers the first base and its check.
      - alert: quoinArchiveUnchecked
        expr: >
          abs(time() - max by (job) (quoin_archive_check_last_success_timestamp_seconds))
          > 2 * max by (job) (quoin_archive_check_interval_seconds > 0)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no check has read the archive back in two intervals. See the leader's log."
          runbook: docs/runbook.md#quoinarchiveunchecked

      # Also finds bases and expiry that fail while segments succeed, which causes no lag.
      - alert: quoinArchiveFails
        expr: sum by (job) (increase(quoin_archive_failures_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: requests to the archive keep failing. See the leader's log."
          runbook: docs/runbook.md#quoinarchivefails

      # A member without a leader is left out, because it does not learn the leader's figures.
      # A lag of 0 means that the copy has not been current since its start.
      - alert: quoinMoveLags
        expr: >-
          max by (job) (quoin_move_lag_seconds and etcd_server_has_leader == 1) > 30
          or max by (job) (quoin_move_lag_seconds and quoin_move_phase == 2 and etcd_server_has_leader == 1) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the copy is {{ if $value }}{{ $value | humanizeDuration }}{{ else }}still{{ end }} behind. Run `quoinctl move status`."
          runbook: docs/runbook.md#quoinmovelags

      # The window spans the leader's new attempts, each of which clears the problem for a while.
      - alert: quoinMoveHasProblem
        expr: max by (job) (max_over_time(quoin_move_has_problem[2m]) and etcd_server_has_leader == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the migration or standby has a problem. Run `quoinctl move status`."
          runbook: docs/runbook.md#quoinmovehasproblem

      - alert: quoinMoveStrayRevisions
        expr: max by (job) (quoin_move_stray_revisions) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: etcd made {{ $value }} revisions after the cutover. Run `quoinctl move status`."
          runbook: docs/runbook.md#quoinmovestrayrevisions

      # 3 is cutting, 5 returning, 6 fenced and 7 deposed.
      - alert: quoinMoveBlocksWrites
        expr: max by (job) (quoin_move_phase == 3 or quoin_move_phase >= 5)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} stays in a phase without writes. Run `quoinctl move status`."
          runbook: docs/runbook.md#quoinmoveblockswrites
