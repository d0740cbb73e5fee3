# walferry in docker-compose.yml. WALFERRY_DSN differs between the services:
# init needs an owner's rights, run only REPLICATION.
databases:
  - name: shop
    dsn: ${WALFERRY_DSN}
    slot: walferry
    publication: walferry
    outbox:
      - table: public.outbox
        headers: {eventType: type}
        columns: {tracecontext: tracecontext} # for the profile observe

kafka:
  brokers: kafka:9092

admin:
  listen: :9400 # inside the container; compose publishes it on the loopback only
