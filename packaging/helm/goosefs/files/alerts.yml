# Prometheus alert rules for GooseFS. See operate/monitoring.md in the manual.
#
# Job names must start with "goosefs". If one Prometheus scrapes several clusters, give each a `cluster` label.
# GooseFSDoctorFindsProblem needs a second job that scrapes /metrics/doctor on the masters.
groups:
  - name: goosefs
    rules:
      - alert: GooseFSNoLeader
        expr: sum by (cluster) (Master_IsLeader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No master leads, so metadata calls fail. See operate/losing-a-master.md."
      - alert: GooseFSServerDown
        expr: up{job=~"goosefs.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
      - alert: GooseFSDoctorFindsProblem
        # The range bridges a change of leader.
        expr: max by (cluster, category) (max_over_time(goosefs_doctor_status[3m])) == 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The health check {{ $labels.category }} fails. Run goosefs fsadmin doctor."
      - alert: GooseFSMasterLagging
        expr: Master_LastAppliedCommitJournalIndex < on (cluster) group_left () max by (cluster) (Master_LastAppliedCommitJournalIndex offset 2m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} is more than two minutes behind the leader."
      - alert: GooseFSMasterDiskNearlyFull
        expr: Master_JournalDiskShort + Master_MetastoreDiskShort > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Master {{ $labels.instance }} will stop when its journal or metastore disk fills."
      - alert: GooseFSMasterImpaired
        expr: Master_Impairments > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} reports a stalled disk, an unreachable store or a member's wrong clock. Run goosefs fsadmin doctor servers."
      - alert: GooseFSMasterOverloaded
        expr: rate(Master_RefusedCalls[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} is rejecting calls. See operate/sizing.md."
      - alert: GooseFSCommitsSlow
        expr: histogram_quantile(0.99, rate(goosefs_master_commit_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Commits on {{ $labels.instance }} take over a second. Check the journal disks and the network between masters."
      - alert: GooseFSBlockLocationDrift
        expr: Master_BlockLocationDrift > 0
        labels: {severity: warning}
        annotations:
          summary: "Block locations on {{ $labels.instance }} disagree with the metadata. Report this as a bug."
      - alert: GooseFSActiveSyncFailing
        expr: Master_ActiveSyncFailingPoints > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Sync points are failing, so metadata may be stale. Run goosefs fs getSyncPathList."
      - alert: GooseFSServingStaleMetadata
        expr: rate(Master_FreshnessStaleAnswers[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A store is slow or failing, so readers get the last known metadata. Run goosefs fsadmin doctor stores."
      - alert: GooseFSAuditRecordsLost
        expr: increase(Master_AuditLogLostRecords[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} could not write some audit records. Check the disk of the audit log."
      - alert: GooseFSWorkerLost
        expr: Cluster_LostWorkers > 0 and Master_IsLeader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Workers have stopped sending heartbeats. Run goosefs fsadmin report capacity -lost."
      - alert: GooseFSWorkerCutOff
        expr: Cluster_CutOffWorkers > 0 and Master_IsLeader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A worker cannot reach an under store that others reach. Run goosefs fsadmin doctor servers."
      - alert: GooseFSWorkerDiskSlow
        expr: Cluster_SlowWorkers > 0 and Master_IsLeader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A worker's cache disk is stalled or slow. Run goosefs fsadmin doctor servers."
      - alert: GooseFSDrainBlocked
        expr: Cluster_BlockedDrains > 0 and Master_IsLeader == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A worker cannot finish its drain. Run goosefs fsadmin worker ls."
      - alert: GooseFSStorageDirectoryFailed
        expr: goosefs_worker_directory_working == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Directory {{ $labels.path }} on {{ $labels.instance }} accepts no data."
      - alert: GooseFSStorageDirectoryShrunk
        expr: goosefs_worker_directory_usable_bytes < goosefs_worker_directory_capacity_bytes / 2 and goosefs_worker_directory_working == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Other files leave directory {{ $labels.path }} on {{ $labels.instance }} less than half of its quota."
      - alert: GooseFSCacheFullOfUnevictableData
        expr: goosefs_worker_unevictable_percent >= 85
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Unpersisted and pinned data fill {{ $labels.instance }}, so writes will soon fail."
      - alert: GooseFSUnpersistedDataCorrupt
        expr: increase(goosefs_worker_lost_pieces_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Unpersisted data on {{ $labels.instance }} is corrupt. Run goosefs fsadmin doctor."
      - alert: GooseFSDiskCorruptsData
        expr: increase(goosefs_worker_damaged_pieces_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A disk on {{ $labels.instance }} corrupted cached data, which is fetched again."
      - alert: GooseFSPersistsFailing
        expr: increase(goosefs_worker_persist_failures_total[10m]) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Uploads from {{ $labels.instance }} keep failing. Run goosefs fsadmin persist ls."
      - alert: GooseFSStoreReadsFailing
        expr: rate(goosefs_worker_fetch_failures_total[5m]) / rate(goosefs_worker_fetches_total[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of under-store reads by {{ $labels.instance }} fail."
      - alert: GooseFSGatewayErrors
        expr: sum by (cluster, instance) (rate(goosefs_proxy_request_seconds_count{status=~"5.."}[5m])) / sum by (cluster, instance) (rate(goosefs_proxy_request_seconds_count[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of S3 requests to {{ $labels.instance }} fail with a server error."
      - alert: GooseFSMountErrors
        expr: rate(goosefs_fuse_errors_total{errno="EIO"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The mount on {{ $labels.instance }} keeps returning I/O errors."
      - alert: GooseFSCertificateExpiring
        expr: min by (cluster, instance) ({__name__=~"goosefs_.+_tls_(certificate|ca)_expiry_timestamp_seconds"} > 0) < time() + 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} or its CA expires at {{ $value | humanizeTimestamp }}. See operate/security.md."
      - alert: GooseFSSecurityReloadFailed
        expr: '{__name__=~"goosefs_.+_tls_reload_failed"} > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot apply its changed security settings or key files. Run goosefs fsadmin doctor security."
      - alert: GooseFSAuthenticationFailures
        expr: rate({__name__=~"goosefs_.+_authentication_failures_total"}[5m]) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing clients. Its log has their addresses and the causes."
