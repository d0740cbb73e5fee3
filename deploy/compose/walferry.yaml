# walferry in docker-compose.yml: the set-up of `walferry config new`, plus logical messages and a column for traces.
databases:
  - name: shop
    dsn: ${WALFERRY_DSN}
    slot: walferry
    publication: walferry
    audit: true
    keep: 7d # delete delivered rows at this age
    outbox:
      - table: public.outbox
        topic: outbox.event.{aggregatetype}
        headers: {eventType: type}
        time_column: walferry_order
        columns: {tracecontext: tracecontext} # for the profile observe
    messages: # the shop writes some of its events with pg_logical_emit_message
      prefix: outbox
      topic: outbox.event.{aggregatetype}
      headers: {eventType: type}
    retain: # WAL that Postgres keeps for `walferry replay`
      max_bytes: 1GiB
      max_age: 24h

kafka:
  brokers: kafka:9092

admin:
  listen: :9400 # inside the container; compose publishes it on the loopback only
