# walferry in the profile nats of docker-compose.yml.
databases:
  - name: shop-nats
    dsn: ${WALFERRY_DSN}
    slot: walferry_nats
    publication: walferry_nats
    audit: true
    keep: 7d # delete delivered rows at this age
    outbox:
      - table: public.outbox
        topic: outbox.event.{aggregatetype}
        headers: {eventType: type}
        time_column: walferry_order
        columns: {tracecontext: tracecontext}
    messages: # the shop writes some of its events with pg_logical_emit_message
      prefix: outbox
      topic: outbox.event.{aggregatetype}
      headers: {eventType: type}
    retain: # WAL that Postgres keeps for `walferry replay`
      max_bytes: 1GiB
      max_age: 24h

sink:
  nats:
    url: nats://nats:4222

admin:
  listen: :9400 # inside the container; compose publishes it on the loopback only
