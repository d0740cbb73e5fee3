# walferry in the profile rabbitmq of docker-compose.yml.
databases:
  - name: shop
    dsn: ${WALFERRY_DSN}
    slot: walferry_rabbitmq
    publication: walferry_rabbitmq
    outbox:
      - table: public.outbox
        headers: {eventType: type}

sink:
  rabbitmq:
    url: amqp://walferry:walferry@rabbitmq:5672/

admin:
  listen: :9400 # inside the container; compose publishes it on the loopback only
