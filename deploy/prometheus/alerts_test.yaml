# promtool test rules deploy/prometheus/alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  - name: a node that stays down is reported after a minute, but one that comes back is not
    interval: 15s
    input_series:
      - {series: 'up{job="ottla", instance="a"}', values: "1 0x20"}
      - {series: 'up{job="ottla", instance="b"}', values: "1 0 0 1x20"}
    alert_rule_test:
      - {alertname: OttlaNodeDown, eval_time: 1m, exp_alerts: []}
      - alertname: OttlaNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: page}
            exp_annotations:
              summary: a is not responding
              description: Prometheus could not scrape the node for a minute.
              runbook: docs/runbook.md#ottlanodedown

  - name: partitions below the minimum ISR are reported immediately, under-replicated ones later
    interval: 15s
    input_series:
      - {series: 'ottla_under_min_isr_partitions{job="ottla", instance="a"}', values: "0 2x40"}
      - {series: 'ottla_under_replicated_partitions{job="ottla", instance="a"}', values: "0 3x40"}
    alert_rule_test:
      - alertname: OttlaPartitionsUnderMinIsr
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ottla, severity: page}
            exp_annotations:
              summary: 2 partitions refuse producers with acks=all
              description: Fewer replicas are in sync than min.insync.replicas requires.
              runbook: docs/runbook.md#ottlapartitionsunderminisr
      - {alertname: OttlaPartitionsUnderReplicated, eval_time: 4m, exp_alerts: []}
      - alertname: OttlaPartitionsUnderReplicated
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: ottla, severity: ticket}
            exp_annotations:
              summary: 3 partitions have too few copies
              description: This has lasted for five minutes, longer than a rolling restart.
              runbook: docs/runbook.md#ottlapartitionsunderreplicated

  - name: a node that lags behind the others is reported by name
    interval: 15s
    input_series:
      - {series: 'ottla_metadata_index{job="ottla", instance="a"}', values: "5000x20"}
      - {series: 'ottla_metadata_index{job="ottla", instance="b"}', values: "3000x20"}
    alert_rule_test:
      - alertname: OttlaMetadataLag
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ottla, instance: b, severity: ticket}
            exp_annotations:
              summary: b is 2000 entries of the metadata log behind
              description: It answers clients with outdated metadata.
              runbook: docs/runbook.md#ottlametadatalag

  - name: an idle node is not reported as rejecting requests
    interval: 15s
    input_series:
      - {series: 'ottla_failed_produces_total{job="ottla", instance="a"}', values: "0x80"}
      - {series: 'ottla_requests_total{job="ottla", instance="a", api="Produce"}', values: "0x80"}
      - {series: 'ottla_failed_produces_total{job="ottla", instance="b"}', values: "0+5x80"}
      - {series: 'ottla_requests_total{job="ottla", instance="b", api="Produce"}', values: "0+100x80"}
    alert_rule_test:
      - alertname: OttlaProducesFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, instance: b, severity: page}
            exp_annotations:
              summary: b refuses producers
              description: The node refuses more than one partition per hundred Produce requests.
              runbook: docs/runbook.md#ottlaproducesfail

  - name: only the active controller's counts are reported
    interval: 15s
    input_series:
      - {series: 'ottla_controller_active{job="ottla", instance="a"}', values: "0x20"}
      - {series: 'ottla_controller_active{job="ottla", instance="b"}', values: "1x8 0x12"}
      - {series: 'ottla_controller_offline_partitions{job="ottla", instance="a"}', values: "9x20"}
      - {series: 'ottla_controller_offline_partitions{job="ottla", instance="b"}', values: "4x20"}
    alert_rule_test:
      - alertname: OttlaPartitionsOffline
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ottla, severity: page}
            exp_annotations:
              summary: 4 partitions have no leader
              description: Clients can neither write nor read them.
              runbook: docs/runbook.md#ottlapartitionsoffline
      - {alertname: OttlaNoActiveController, eval_time: 1m, exp_alerts: []}
      - alertname: OttlaNoActiveController
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: ottla, severity: page}
            exp_annotations:
              summary: No controller leads the metadata quorum
              description: Nobody can change anything, no leaders are elected, and brokers stop accepting records when their leases end.
              runbook: docs/runbook.md#ottlanoactivecontroller

  - name: a vote that stays missing is reported, but a restart is not
    interval: 1m
    input_series:
      - {series: 'ottla_controller_quorum_silent_voters{job="ottla", instance="a"}', values: "0x20"}
      - {series: 'ottla_controller_quorum_silent_voters{job="ottla", instance="b"}', values: "1x2 0x2 1x14"}
    alert_rule_test:
      - {alertname: OttlaVoterMissing, eval_time: 7m, exp_alerts: []}
      - alertname: OttlaVoterMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, severity: ticket}
            exp_annotations:
              summary: 1 voters do not respond to the active controller
              description: If the quorum loses its majority, the cluster stops accepting records. Do not restart another controller.
              runbook: docs/runbook.md#ottlavotermissing

  - name: a disk that is nearly full and still filling is reported, but one that is only nearly full is not
    interval: 5m
    input_series:
      - {series: 'ottla_log_directory_disk_bytes{job="ottla", instance="a", directory="/data"}', values: "1000x100"}
      - {series: 'ottla_log_directory_disk_free_bytes{job="ottla", instance="a", directory="/data"}', values: "200-1x100"}
      - {series: 'ottla_log_directory_disk_bytes{job="ottla", instance="b", directory="/data"}', values: "1000x100"}
      - {series: 'ottla_log_directory_disk_free_bytes{job="ottla", instance="b", directory="/data"}', values: "100x100"}
    alert_rule_test:
      - {alertname: OttlaDiskFillsUp, eval_time: 4h, exp_alerts: []}
      - alertname: OttlaDiskFillsUp
        eval_time: 8h
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, directory: /data, severity: ticket}
            exp_annotations:
              summary: The disk of /data on a will be full within a day
              description: 10.4% are free, and the disk continues to fill as in the last six hours.
              runbook: docs/runbook.md#ottladiskfillsup

  - name: a node that deletes nothing is reported after an hour
    interval: 5m
    input_series:
      - {series: 'ottla_cleanup_enabled{job="ottla", instance="a"}', values: "0x30"}
      - {series: 'ottla_cleanup_enabled{job="ottla", instance="b"}', values: "1x30"}
    alert_rule_test:
      - {alertname: OttlaNothingIsDeleted, eval_time: 30m, exp_alerts: []}
      - alertname: OttlaNothingIsDeleted
        eval_time: 2h
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: ticket}
            exp_annotations:
              summary: a keeps every old record
              description: ottla.cleanup.enable is false, so nothing is deleted or compacted and the disks fill up.
              runbook: docs/runbook.md#ottlanothingisdeleted

  - name: a lost dead letter is reported
    interval: 1m
    input_series:
      - {series: 'ottla_share_lost_dead_letters_total{job="ottla", instance="a"}', values: "0x5 4x20"}
      - {series: 'ottla_share_lost_dead_letters_total{job="ottla", instance="b"}', values: "4x25"}
    alert_rule_test:
      - {alertname: OttlaDeadLettersAreLost, eval_time: 4m, exp_alerts: []}
      - alertname: OttlaDeadLettersAreLost
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: ticket}
            exp_annotations:
              summary: a cannot write dead letters
              description: Share groups gave up records, and the dead-letter topic did not get them.
              runbook: docs/runbook.md#ottladeadlettersarelost

  - name: trouble with tiered storage is reported, and a lag that comes and goes is not
    interval: 1m
    input_series:
      - {series: 'ottla_tier_store_up{job="ottla", instance="a"}', values: "1 0x20"}
      - {series: 'ottla_tier_store_up{job="ottla", instance="b"}', values: "1 0x5 1x15"}
      - {series: 'ottla_tier_copy_lag_bytes{job="ottla", instance="a"}', values: "0+1000x130"}
      - {series: 'ottla_tier_copy_lag_bytes{job="ottla", instance="b"}', values: "0+1000x25 0+1000x25 0+1000x25 0+1000x25 0+1000x25"}
      - {series: 'ottla_tier_unreadable_objects_total{job="ottla", instance="a"}', values: "0x5 1x20"}
      - {series: 'ottla_tier_store_foreign{job="ottla", instance="a"}', values: "1x20"}
      - {series: 'ottla_tier_store_foreign{job="ottla", instance="b"}', values: "1x5 0x15"}
      - {series: 'ottla_tier_unstored_seconds{job="ottla", instance="a"}', values: "7300+60x20"}
      - {series: 'ottla_tier_unstored_seconds{job="ottla", instance="b"}', values: "2400+60x20"}
    alert_rule_test:
      - alertname: OttlaTierBelongsToAnotherCluster
        eval_time: 18m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: page}
            exp_annotations:
              summary: a may not write to tiered storage
              description: Another cluster owns the store, or a recovery is not finished. The disks fill up.
              runbook: docs/runbook.md#ottlatierbelongstoanothercluster
      - alertname: OttlaTierMissesNewRecords
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: ticket}
            exp_annotations:
              summary: a has records that have waited for their upload for over two hours
              description: If you lose the cluster now, you cannot recover them from tiered storage.
              runbook: docs/runbook.md#ottlatiermissesnewrecords
      - alertname: OttlaTierIsDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: page}
            exp_annotations:
              summary: a cannot use tiered storage
              description: Its disks fill up, and consumers cannot read old records.
              runbook: docs/runbook.md#ottlatierisdown
      - alertname: OttlaTierFallsBehind
        eval_time: 125m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: ticket}
            exp_annotations:
              summary: a has more and more segments to upload
              description: Segments stay on disk until they are in tiered storage, so the disks fill up.
              runbook: docs/runbook.md#ottlatierfallsbehind
      - alertname: OttlaTierObjectsAreUnreadable
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: page}
            exp_annotations:
              summary: a has found a missing or damaged object in tiered storage
              description: Consumers cannot read past its records.
              runbook: docs/runbook.md#ottlatierobjectsareunreadable

  - name: a failed disk is reported immediately
    interval: 15s
    input_series:
      - {series: 'ottla_log_directory_offline{job="ottla", instance="a", directory="/data/1"}', values: "0 1x4"}
      - {series: 'ottla_log_directory_offline{job="ottla", instance="a", directory="/data/2"}', values: "0x5"}
    alert_rule_test:
      - alertname: OttlaLogDirectoryOffline
        eval_time: 15s
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, directory: /data/1, severity: page}
            exp_annotations:
              summary: /data/1 of a is offline
              description: A read or write failed on this disk. Other nodes serve its partitions.
              runbook: docs/runbook.md#ottlalogdirectoryoffline

  - name: a node that is too old for the metadata is reported once, whichever component detects it
    interval: 15s
    input_series:
      - {series: 'ottla_metadata_unreadable{job="ottla", instance="a"}', values: "0 1x4"}
      - {series: 'ottla_controller_metadata_unreadable{job="ottla", instance="a"}', values: "0 1x4"}
      - {series: 'ottla_controller_metadata_unreadable{job="ottla", instance="b"}', values: "0x5"}
    alert_rule_test:
      - alertname: OttlaMetadataUnreadable
        eval_time: 15s
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: page}
            exp_annotations:
              summary: a cannot read the metadata of the cluster
              description: Usually a newer version has written it. The node serves no partitions, and its controller does not lead.
              runbook: docs/runbook.md#ottlametadataunreadable

  - name: an unclean election is reported immediately, whichever controller decided it
    interval: 15s
    input_series:
      - {series: 'ottla_controller_unclean_leader_elections_total{job="ottla", instance="a"}', values: "0x20 2x20"}
      - {series: 'ottla_controller_unclean_leader_elections_total{job="ottla", instance="b"}', values: "0x40"}
    alert_rule_test:
      - {alertname: OttlaUncleanElection, eval_time: 4m, exp_alerts: []}
      - alertname: OttlaUncleanElection
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, severity: page}
            exp_annotations:
              summary: A replica that was not in sync leads a partition
              description: This happened in the last fifteen minutes. Records that only other replicas had are lost.
              runbook: docs/runbook.md#ottlauncleanelection

  - name: nearly exhausted limits, failed logins and hanging transactions
    interval: 15s
    input_series:
      - {series: 'process_open_fds{job="ottla", instance="a"}', values: "900x80"}
      - {series: 'process_max_fds{job="ottla", instance="a"}', values: "1000x80"}
      - {series: 'process_open_fds{job="other", instance="x"}', values: "900x80"}
      - {series: 'process_max_fds{job="other", instance="x"}', values: "1000x80"}
      - {series: 'ottla_failed_authentications_total{job="ottla", instance="a", listener="SASL"}', values: "0+30x80"}
      - {series: 'ottla_failed_authentications_total{job="ottla", instance="b", listener="SASL"}', values: "0+1x80"}
      - {series: 'ottla_transaction_age_seconds_max{job="ottla", instance="a"}', values: "3700+15x80"}
      - {series: 'ottla_transaction_age_seconds_max{job="ottla", instance="b"}', values: "60x80"}
    alert_rule_test:
      - alertname: OttlaOpenFilesRunOut
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: ticket}
            exp_annotations:
              summary: a has 90% of its files and connections open
              description: At the limit, new connections have to wait.
              runbook: docs/runbook.md#ottlaopenfilesrunout
      - alertname: OttlaClientsAreRefused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, listener: SASL, severity: ticket}
            exp_annotations:
              summary: More than one client a second fails to sign in at SASL of a
              description: A client has a wrong password or certificate, or somebody is guessing passwords.
              runbook: docs/runbook.md#ottlaclientsarerefused
      - alertname: OttlaTransactionHangs
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ottla, instance: a, severity: ticket}
            exp_annotations:
              summary: A transaction at a has been open for 1h 16m 40s
              description: Consumers with read_committed cannot read past it, and later records are not compacted.
              runbook: docs/runbook.md#ottlatransactionhangs
