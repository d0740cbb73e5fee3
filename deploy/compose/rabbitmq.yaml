# walferry in the profile rabbitmq of docker-compose.yml.
databases:
  - name: shop-rabbitmq
    dsn: ${WALFERRY_DSN}
    slot: walferry_rabbitmq
    publication: walferry_rabbitmq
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
  rabbitmq:
    url: amqps://walferry:walferry@rabbitmq:5671/
    ca_file: /tls/cert.pem

admin:
  listen: :9400 # inside the container; compose publishes it on the loopback only
