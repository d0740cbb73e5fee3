# walferry in the profile nats of docker-compose.yml.
databases:
  - name: shop
    dsn: ${WALFERRY_DSN}
    slot: walferry_nats
    publication: walferry_nats
    outbox:
      - table: public.outbox
        headers: {eventType: type}

sink:
  nats:
    url: nats://nats:4222

admin:
  listen: :9400 # inside the container; compose publishes it on the loopback only
