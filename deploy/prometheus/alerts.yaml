# Alerts for an Ottla cluster. docs/runbook.md has a section for each alert; alerts_test.yaml has the tests.
# `page`: act now, because clients are failing or one more fault would lose data. `ticket`: act this week.
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{job=~".*ottla.*"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: Prometheus could not scrape the node for a minute.
          runbook: docs/runbook.md#ottlanodedown

      - alert: OttlaBrokerFenced
        expr: ottla_broker_fenced == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} runs but serves no clients"
          description: The controller fenced this broker a minute ago, so it leads no partitions and is in no ISR.
          runbook: docs/runbook.md#ottlabrokerfenced

      - alert: OttlaPartitionsUnderMinIsr
        expr: sum by (job, namespace) (ottla_under_min_isr_partitions) > 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions refuse producers with acks=all"
          description: Fewer replicas are in sync than min.insync.replicas requires.
          runbook: docs/runbook.md#ottlapartitionsunderminisr

      - alert: OttlaPartitionsUnderReplicated
        expr: sum by (job, namespace) (ottla_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions have too few copies"
          description: This has lasted for five minutes, longer than a rolling restart.
          runbook: docs/runbook.md#ottlapartitionsunderreplicated

      - alert: OttlaIsrFlapping
        expr: sum by (job, namespace) (rate(ottla_isr_shrinks_total[10m])) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Replicas keep leaving and joining their ISR
          description: For ten minutes, a replica has left an ISR more often than every ten seconds.
          runbook: docs/runbook.md#ottlaisrflapping

      - alert: OttlaMetadataLag
        expr: max by (job, namespace) (ottla_metadata_index) - on (job, namespace) group_right max by (job, namespace, instance) (ottla_metadata_index) > 1000
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries of the metadata log behind"
          description: It answers clients with outdated metadata.
          runbook: docs/runbook.md#ottlametadatalag

      - alert: OttlaProducesFail
        expr: >-
          sum by (job, namespace, instance) (rate(ottla_failed_produces_total[5m]))
          > 0.01 * sum by (job, namespace, instance) (rate(ottla_requests_total{api="Produce"}[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses producers"
          description: The node refuses more than one partition per hundred Produce requests.
          runbook: docs/runbook.md#ottlaproducesfail

      - alert: OttlaFetchesFail
        expr: >-
          sum by (job, namespace, instance) (rate(ottla_failed_fetches_total[5m]))
          > 0.05 * sum by (job, namespace, instance) (rate(ottla_requests_total{api="Fetch"}[5m]))
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refuses consumers or followers"
          description: The node refuses more than five partitions per hundred Fetch requests.
          runbook: docs/runbook.md#ottlafetchesfail

      - alert: OttlaProduceSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, namespace, instance, le)
          (rate(ottla_request_handling_seconds_bucket{api="Produce"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} to append"
          description: One Produce request in a hundred takes longer than half a second, without the time that it waits for followers.
          runbook: docs/runbook.md#ottlaproduceslow

      - alert: OttlaLeadersUneven
        expr: >-
          max by (job, namespace) (ottla_leaders)
          > 2 * avg by (job, namespace) (ottla_leaders) + 10
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: One node leads more than twice its share of the partitions
          description: Leaders have not returned after a restart, or somebody placed topics by hand.
          runbook: docs/runbook.md#ottlaleadersuneven

      - alert: OttlaNoActiveController
        expr: sum by (job, namespace) (ottla_controller_active) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: No controller leads the metadata quorum
          description: Nobody can change anything, no leaders are elected, and brokers stop accepting records when their leases end.
          runbook: docs/runbook.md#ottlanoactivecontroller

      - alert: OttlaVoterMissing
        expr: max by (job, namespace) (ottla_controller_quorum_silent_voters) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} voters do not respond to the active controller"
          description: If the quorum loses its majority, the cluster stops accepting records. Do not restart another controller.
          runbook: docs/runbook.md#ottlavotermissing

      - alert: OttlaMetadataUnreadable
        expr: max by (job, namespace, instance) ({__name__=~"ottla_metadata_unreadable|ottla_controller_metadata_unreadable"}) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot read the metadata of the cluster"
          description: Usually a newer version has written it. The node serves no partitions, and its controller does not lead.
          runbook: docs/runbook.md#ottlametadataunreadable

      - alert: OttlaPartitionsOffline
        expr: sum by (job, namespace) (ottla_controller_offline_partitions and on (job, namespace, instance) ottla_controller_active == 1) > 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: Clients can neither write nor read them.
          runbook: docs/runbook.md#ottlapartitionsoffline

      - alert: OttlaUncleanElection
        expr: sum by (job, namespace) (increase(ottla_controller_unclean_leader_elections_total[15m])) > 0
        labels: {severity: page}
        annotations:
          summary: A replica that was not in sync leads a partition
          description: This happened in the last fifteen minutes. Records that only other replicas had are lost.
          runbook: docs/runbook.md#ottlauncleanelection

      - alert: OttlaLogDirectoryOffline
        expr: ottla_log_directory_offline == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} is offline"
          description: A read or write failed on this disk. Other nodes serve its partitions.
          runbook: docs/runbook.md#ottlalogdirectoryoffline

      - alert: OttlaDiskFull
        expr: increase(ottla_full_disk_refusals_total[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} refuses writes because a disk is full"
          description: "It refused {{ $value | humanize }} writes in five minutes."
          runbook: docs/runbook.md#ottladiskfull

      - alert: OttlaDiskFillsUp
        expr: >-
          ottla_log_directory_disk_free_bytes / ottla_log_directory_disk_bytes < 0.15
          and predict_linear(ottla_log_directory_disk_free_bytes[6h], 86400) < 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.directory }} on {{ $labels.instance }} will be full within a day"
          description: "{{ $value | humanizePercentage }} are free, and the disk continues to fill as in the last six hours."
          runbook: docs/runbook.md#ottladiskfillsup

      - alert: OttlaMetadataSyncSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, namespace, instance, le)
          (rate(ottla_controller_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The metadata log of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync"
          description: Every change of the cluster has to wait, and the controllers may have to elect a new leader.
          runbook: docs/runbook.md#ottlametadatasyncslow

      - alert: OttlaReplicaFetchesFail
        expr: rate(ottla_replica_fetch_failures_total[5m]) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch from a leader"
          description: For ten minutes, more than one fetch in ten seconds has failed completely.
          runbook: docs/runbook.md#ottlareplicafetchesfail

      - alert: OttlaTransactionHangs
        expr: max by (job, namespace, instance) (ottla_transaction_age_seconds_max) > 3600
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "A transaction at {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}"
          description: Consumers with read_committed cannot read past it, and later records are not compacted.
          runbook: docs/runbook.md#ottlatransactionhangs

      - alert: OttlaClientsAreRefused
        expr: sum by (job, namespace, instance, listener) (rate(ottla_failed_authentications_total[5m])) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "More than one client a second fails to sign in at {{ $labels.listener }} of {{ $labels.instance }}"
          description: A client has a wrong password or certificate, or somebody is guessing passwords.
          runbook: docs/runbook.md#ottlaclientsarerefused

      - alert: OttlaOpenFilesRunOut
        expr: process_open_fds{job=~".*ottla.*"} / process_max_fds{job=~".*ottla.*"} > 0.8
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its files and connections open"
          description: At the limit, new connections have to wait.
          runbook: docs/runbook.md#ottlaopenfilesrunout

      - alert: OttlaLogsCannotBeCompacted
        expr: increase(ottla_uncleanable_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has logs that cannot be compacted"
          description: They keep growing until you fix them.
          runbook: docs/runbook.md#ottlalogscannotbecompacted

      - alert: OttlaNothingIsDeleted
        expr: ottla_cleanup_enabled == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} keeps every old record"
          description: ottla.cleanup.enable is false, so nothing is deleted or compacted and the disks fill up.
          runbook: docs/runbook.md#ottlanothingisdeleted

      - alert: OttlaDeadLettersAreLost
        expr: increase(ottla_share_lost_dead_letters_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot write dead letters"
          description: Share groups gave up records, and the dead-letter topic did not get them.
          runbook: docs/runbook.md#ottladeadlettersarelost

      - alert: OttlaTierIsDown
        expr: ottla_tier_store_up == 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot use tiered storage"
          description: Its disks fill up, and consumers cannot read old records.
          runbook: docs/runbook.md#ottlatierisdown

      - alert: OttlaTierBelongsToAnotherCluster
        expr: ottla_tier_store_foreign == 1
        for: 15m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} may not write to tiered storage"
          description: Another cluster owns the store, or a recovery is not finished. The disks fill up.
          runbook: docs/runbook.md#ottlatierbelongstoanothercluster

      - alert: OttlaTierMissesNewRecords
        # Twice the default of ottla.tier.upload.interval.ms.
        expr: ottla_tier_unstored_seconds > 7200
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has records that have waited for their upload for over two hours"
          description: If you lose the cluster now, you cannot recover them from tiered storage.
          runbook: docs/runbook.md#ottlatiermissesnewrecords

      - alert: OttlaTierFallsBehind
        expr: min_over_time(ottla_tier_copy_lag_bytes[30m]) > min_over_time(ottla_tier_copy_lag_bytes[30m] offset 30m)
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has more and more segments to upload"
          description: Segments stay on disk until they are in tiered storage, so the disks fill up.
          runbook: docs/runbook.md#ottlatierfallsbehind

      - alert: OttlaTierObjectsAreUnreadable
        expr: increase(ottla_tier_unreadable_objects_total[10m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has found a missing or damaged object in tiered storage"
          description: Consumers cannot read past its records.
          runbook: docs/runbook.md#ottlatierobjectsareunreadable
