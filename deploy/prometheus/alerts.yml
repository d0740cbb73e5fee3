# Alerts for walferry. Thresholds are a start: set the lags to what the disk of
# the Postgres server can hold and to how old an event may be.
groups:
  - name: walferry
    rules:
      - alert: WalferryDown
        expr: absent(walferry_build_info)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No walferry is running
          description: No process reports walferry_build_info. No event reaches Kafka, and Postgres keeps all WAL for the slot.
          runbook: >-
            Look at the process's exit code and its last log line: a fatal error says there what to do.
            Nothing is lost while the slot exists. Never drop the slot to free the disk: that loses every event it holds.

      - alert: WalferryNotReady
        # By database, because one instance may stand by while another streams.
        expr: max by (database) (walferry_state{state="streaming"}) == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }} has not been streaming for 5 minutes"
          description: The slot of {{ $labels.database }} is not being read. Events wait in the WAL.
          runbook: >-
            /readyz and /status say where it stands and why.
            waiting: Postgres or Kafka cannot be reached; repair that, and walferry continues by itself.
            standby: another process holds the slot; /status names its pid and host.
            failed: the log has the error and a hint; nothing after it is published until somebody acts.
            If an event cannot be published, `walferry dlq show` says which, why, and what to do.

      - alert: WalferryLagging
        # Not by bytes of WAL: inside a large transaction they stay low until its end.
        expr: walferry_seconds_behind > 300
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: events are {{ $value | humanizeDuration }} behind"
          description: The oldest event of {{ $labels.database }} that Kafka has not acknowledged was committed so long ago.
          runbook: >-
            If walferry_events_published_total grows, a backlog is being published: wait, and compare how fast it grows with how fast events are written.
            If it does not grow, Kafka does not acknowledge: the page at admin.listen and /status have the reason.

      - alert: WalferryNotDelivering
        expr: walferry_slot_confirmed_lag_bytes > 64 * 1024 * 1024
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: {{ $value | humanize1024 }}B of WAL are not confirmed"
          description: Events of {{ $labels.database }} are late by this much WAL.
          runbook: >-
            Compare walferry_events_published_total and walferry_inflight_events. Events in flight that do not move: Kafka does not acknowledge,
            look at the brokers and at min.insync.replicas. None in flight: Postgres is busy decoding, look for a huge
            transaction in pg_stat_replication_slots (spill_bytes). Both moving: a backlog is being worked off.

      - alert: WalferryRetention
        expr: walferry_retention_slot_up == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.database }}: the slot that keeps WAL for replays needs attention"
          description: Events are published as ever. What walferry replay can go back to may be gone, or will be.
          runbook: >-
            /status has the problem of the retention slot: it is missing or lost (walferry init makes a new one, nothing before can be replayed),
            or a setting of the server will lose it (max_slot_wal_keep_size, idle_replication_slot_timeout).

      - alert: WalferryWaitsForStandby
        expr: walferry_waits_for_standby == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: Postgres sends nothing, it waits for a standby"
          description: A standby that synchronized_standby_slots names does not have the WAL, so no event of {{ $labels.database }} is delivered.
          runbook: >-
            Start the standby, or find out why it lags (pg_stat_replication). If it is gone for good, take its slot out of
            synchronized_standby_slots (a reload is enough): from then on a promotion may lose what was delivered.

      - alert: WalferrySynchronousStandby
        expr: walferry_synchronous_standby == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: a COMMIT may wait for Kafka"
          description: synchronous_standby_names takes walferry for a standby, in most cases because it is *. That concerns all databases of the server.
          runbook: >-
            Name the standbys: ALTER SYSTEM SET synchronous_standby_names = 'FIRST 1 (standby1)'; SELECT pg_reload_conf().
            Their names are in pg_stat_replication (application_name).

      - alert: WalferryStuck
        # Not by bytes of WAL: of many databases the one that is stuck may be a quiet one.
        expr: >-
          walferry_inflight_events > 0
          unless on (database) sum by (database) (increase(walferry_events_published_total[5m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: {{ $value }} events in flight, and none acknowledged for 5 minutes"
          description: Kafka does not acknowledge the events of {{ $labels.database }}. Other databases of the process are not held up.
          runbook: >-
            Look at the topics of this database: a partition without a leader, fewer replicas in sync than min.insync.replicas.
            walferry waits and loses nothing. With exactly-once its sessions end every 20 s instead: see WalferryRestarts.

      - alert: WalferrySlotKeepsWAL
        expr: walferry_slot_restart_lag_bytes > 10 * 1024 * 1024 * 1024
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: the slot keeps {{ $value | humanize1024 }}B of WAL"
          description: The WAL kept for the slot of {{ $labels.database }} fills the disk of Postgres.
          runbook: >-
            If walferry_slot_confirmed_lag_bytes is large too, see WalferryNotDelivering. If it is small, a long transaction
            holds restart_lsn back: find the oldest xact_start in pg_stat_activity and the rows of pg_prepared_xacts, and
            end it. Do not drop the slot.

      - alert: WalferrySlotAtRisk
        expr: walferry_slot_wal_status{status=~"extended|unreserved"} == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.database }}: wal_status is {{ $labels.status }}"
          description: The slot holds more WAL than max_wal_size. At unreserved, the next checkpoint may remove it.
          runbook: >-
            Raise max_slot_wal_keep_size now (a reload is enough), then find the reason as for WalferrySlotKeepsWAL.

      - alert: WalferrySlotLost
        expr: >-
          max by (database) (walferry_slot_wal_status{status="lost"}) == 1
          or max by (database) (walferry_state{state=~"slot_lost|gap"}) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: the slot is lost, or is not the one that it was"
          description: Events may be missing, so walferry does not continue by itself. Its log says why, and from which LSN on.
          runbook: >-
            In state gap find out who recreated or altered slot or publication. If the slot was invalidated, read invalidation_reason in pg_replication_slots. Then run
            `walferry recover --dry-run`, which says how many rows of the outbox tables were never published, and `walferry recover`, which publishes
            them and makes a new slot if there is none. Then start walferry again, and raise max_slot_wal_keep_size or idle_replication_slot_timeout.
            Delete no rows of the outbox tables before that: they are the record of what is missing.

      - alert: WalferryDeadLetters
        expr: walferry_dead_letters_open > 0 or increase(walferry_dead_letters_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.database }}: events became dead letters"
          description: Consumers did not get these events. With park_keys, later events of the same keys wait for them.
          runbook: >-
            `walferry dlq list` shows them, with the reason and the table.
            Correct the cause, and run `walferry dlq retry`. The alert ends when each is published or discarded.

      - alert: WalferryChecksOverdue
        expr: walferry_checks_overdue == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.database }}: slot and publication cannot be checked"
          description: Events are published, but a table that somebody takes out of the publication now goes unnoticed.
          runbook: >-
            The log has the reason: a server without free connections, or one that takes longer than 5 s for some queries of its catalog.

      - alert: WalferryKafkaLostEvents
        # The second part is for a loss that walferry finds as soon as it starts, before anything was scraped.
        expr: >-
          increase(walferry_lost_offsets_total[1h]) > 0
          or (walferry_lost_offsets_total > 0 unless walferry_lost_offsets_total offset 1h)
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.database }}: Kafka has lost {{ $value | humanize }} records that it had acknowledged"
          description: A partition ends before records that were acknowledged. A disk was lost, or a replica became leader that was not in sync.
          runbook: >-
            The log and /status name topic, partition and offsets. `walferry reconcile --repair` publishes what the outbox tables still hold of
            them: do not delete their rows before. Then give the topic three replicas and min.insync.replicas=2.

      - alert: WalferryRestarts
        expr: sum by (database, class) (increase(walferry_session_restarts_total[15m])) > 5
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.database }}: {{ $value | humanize }} session restarts in 15 minutes, class {{ $labels.class }}"
          description: Sessions of {{ $labels.database }} end again and again. Each restart may send some events twice.
          runbook: >-
            The log has one line with the cause of each restart. A restart now and then, as at a failover or a broker's
            update, is normal.

      - alert: WalferrySlowToPublish
        expr: >-
          histogram_quantile(0.99, sum by (database, le) (rate(walferry_commit_to_ack_seconds_bucket[10m]))) > 5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.database }}: 1 event in 100 takes {{ $value | humanizeDuration }} from commit to acknowledgement"
          description: Events of {{ $labels.database }} arrive, but late.
          runbook: >-
            If walferry_publish_latency_seconds is slow too, look at the brokers. If not, the time passes before walferry:
            a huge transaction, a busy walsender, or synchronous_commit = off, which delays WAL by up to 200 ms.
