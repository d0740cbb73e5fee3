# A shop that writes events into its outbox, walferry, Kafka, and a consumer:
#
#   docker compose up --build
#   docker compose exec walferry walferry status
#
# demo-consumer prints the events as they arrive; http://127.0.0.1:9400/metrics
# counts them. The passwords are for this demo only, every port is bound to the
# loopback, and the data lives as long as the containers: the slot in Postgres
# and the records in Kafka belong together, so remove them together:
#
#   docker compose --profile '*' down --volumes
#
# The profiles observe, nats and rabbitmq add to this: see docs/tutorial/demo.md.
name: walferry

x-walferry: &walferry
  build:
    context: .
    dockerfile: deploy/Dockerfile
    target: walferry
  read_only: true
  tmpfs: ["/tmp:mode=1777"] # for `walferry repair`
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-demo: &demo
  build:
    context: .
    dockerfile: deploy/Dockerfile
    target: demo
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  postgres:
    image: postgres:18.6
    command: [postgres, -c, wal_level=logical, -c, max_replication_slots=20] # the profiles add slots
    environment:
      POSTGRES_PASSWORD: postgres
      SHOP_PASSWORD: shop
      WALFERRY_PASSWORD: walferry
    volumes:
      - ./deploy/postgres/roles.sql:/docker-entrypoint-initdb.d/1-roles.sql:ro
      - ./deploy/compose/rights.sql:/docker-entrypoint-initdb.d/2-rights.sql:ro
      - ./deploy/compose/tls.sh:/docker-entrypoint-initdb.d/3-tls.sh:ro
    ports:
      - 127.0.0.1:5432:5432
    healthcheck:
      # By TCP: the server that runs the init scripts listens on the socket only.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres, --dbname=shop]
      interval: 2s
      timeout: 5s
      retries: 30
      start_period: 10m # for a slow machine; it ends with the first check that succeeds

  kafka:
    image: apache/kafka:4.3.1
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: INTERNAL://:9092,HOST://:9094,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:9092,HOST://127.0.0.1:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:9093
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false" # walferry creates its topics, with the defaults below
      KAFKA_NUM_PARTITIONS: 3
      KAFKA_DEFAULT_REPLICATION_FACTOR: 1
      KAFKA_MIN_INSYNC_REPLICAS: 1
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_HEAP_OPTS: -Xmx512m
    ports:
      - 127.0.0.1:9094:9094
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, "127.0.0.1:9092"]
      interval: 5s
      timeout: 60s # it starts a JVM
      retries: 20
      start_period: 10m

  # Makes the outbox table, the publication, the slot and its first checkpoint, and ends.
  init:
    <<: *walferry
    command: [init]
    volumes:
      - ./deploy/compose/walferry.yaml:/etc/walferry/walferry.yaml:ro
    environment:
      WALFERRY_DSN: postgres://walferry:walferry@postgres:5432/shop?sslmode=require
      WALFERRY_ADMIN_DSN: postgres://postgres:postgres@postgres:5432/shop?sslmode=require
    depends_on:
      postgres:
        condition: service_healthy
      kafka:
        condition: service_healthy

  walferry:
    <<: *walferry
    command: [run]
    volumes:
      - ./deploy/compose/walferry.yaml:/etc/walferry/walferry.yaml:ro
    environment:
      WALFERRY_DSN: postgres://walferry:walferry@postgres:5432/shop?sslmode=require
      OTEL_EXPORTER_OTLP_ENDPOINT: # from the shell, for the profile observe
    ports:
      - 127.0.0.1:9400:9400
    healthcheck:
      test: [CMD, walferry, healthcheck]
      interval: 5s
      timeout: 3s
      retries: 6
      start_period: 10s
    restart: unless-stopped
    stop_grace_period: 30s # longer than drain_timeout
    depends_on:
      init:
        condition: service_completed_successfully
      postgres:
        condition: service_healthy
      kafka:
        condition: service_healthy

  demo-service:
    <<: *demo
    command: [produce, --postgres, "postgres://shop:shop@postgres:5432/shop?sslmode=require", --rate, "5"]
    restart: unless-stopped
    depends_on: # a slot sends only what is committed after its creation
      init:
        condition: service_completed_successfully
      init-nats:
        condition: service_completed_successfully
        required: false # only with its profile
      init-rabbitmq:
        condition: service_completed_successfully
        required: false

  demo-consumer:
    <<: *demo
    command: [consume, --kafka, "kafka:9092"]
    restart: unless-stopped
    depends_on:
      kafka:
        condition: service_healthy

  # Profile nats: a second walferry, with a slot of its own, publishes the same outbox to JetStream.
  nats:
    image: nats:2.15.3-alpine
    profiles: [nats]
    command: [--jetstream, --store_dir, /data, --http_port, "8222"]
    ports:
      - 127.0.0.1:4222:4222
      - 127.0.0.1:8222:8222
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:8222/healthz"]
      interval: 2s
      timeout: 5s
      retries: 30

  init-nats:
    <<: *walferry
    profiles: [nats]
    command: [init, --no-backfill]
    attach: false # its note on the other slot is for somebody who has renamed a deployment
    volumes:
      - ./deploy/compose/nats.yaml:/etc/walferry/walferry.yaml:ro
    environment:
      WALFERRY_DSN: postgres://walferry:walferry@postgres:5432/shop?sslmode=require
      WALFERRY_ADMIN_DSN: postgres://postgres:postgres@postgres:5432/shop?sslmode=require
    depends_on:
      init:
        condition: service_completed_successfully
      nats:
        condition: service_healthy

  walferry-nats:
    <<: *walferry
    profiles: [nats]
    command: [run]
    volumes:
      - ./deploy/compose/nats.yaml:/etc/walferry/walferry.yaml:ro
    environment:
      WALFERRY_DSN: postgres://walferry:walferry@postgres:5432/shop?sslmode=require
    ports:
      - 127.0.0.1:9401:9400
    restart: unless-stopped
    stop_grace_period: 30s
    depends_on:
      init-nats:
        condition: service_completed_successfully

  demo-consumer-nats:
    <<: *demo
    profiles: [nats]
    command: [consume, --nats, "nats://nats:4222"]
    restart: unless-stopped
    depends_on:
      init-nats: # creates the stream
        condition: service_completed_successfully

  # Profile rabbitmq: likewise. Its definitions have a user, the consumer's queue, and a queue that keeps every event.
  rabbitmq-certificate:
    image: postgres:18.6 # for its openssl
    profiles: [rabbitmq]
    user: root
    command:
      - sh
      - -c
      - >-
        test -e /tls/cert.pem || openssl req -x509 -noenc -newkey rsa:2048 -days 3650 -subj /CN=rabbitmq
        -addext subjectAltName=DNS:rabbitmq -keyout /tls/key.pem -out /tls/cert.pem && chmod a+r /tls/key.pem
    volumes:
      - rabbitmq-tls:/tls:rw

  rabbitmq:
    image: rabbitmq:4.2.5-management
    profiles: [rabbitmq]
    user: rabbitmq
    volumes:
      - ./deploy/compose/rabbitmq.conf:/etc/rabbitmq/conf.d/20-walferry.conf:ro
      - ./deploy/compose/rabbitmq.json:/etc/rabbitmq/definitions.json:ro
      - rabbitmq-tls:/tls:ro
    ports:
      - 127.0.0.1:5672:5672
      - 127.0.0.1:15672:15672
    healthcheck:
      # RabbitMQ opens the port when it has started. rabbitmq-diagnostics would start an Erlang node for each check.
      test: [CMD, bash, -c, ": </dev/tcp/127.0.0.1/5671"]
      interval: 5s
      timeout: 10s
      retries: 30
      start_period: 10m
    depends_on:
      rabbitmq-certificate:
        condition: service_completed_successfully

  init-rabbitmq:
    <<: *walferry
    profiles: [rabbitmq]
    command: [init, --no-backfill]
    attach: false # its note on the other slot is for somebody who has renamed a deployment
    volumes:
      - ./deploy/compose/rabbitmq.yaml:/etc/walferry/walferry.yaml:ro
      - rabbitmq-tls:/tls:ro
    environment:
      WALFERRY_DSN: postgres://walferry:walferry@postgres:5432/shop?sslmode=require
      WALFERRY_ADMIN_DSN: postgres://postgres:postgres@postgres:5432/shop?sslmode=require
    depends_on:
      init:
        condition: service_completed_successfully
      rabbitmq:
        condition: service_healthy

  walferry-rabbitmq:
    <<: *walferry
    profiles: [rabbitmq]
    command: [run]
    volumes:
      - ./deploy/compose/rabbitmq.yaml:/etc/walferry/walferry.yaml:ro
      - rabbitmq-tls:/tls:ro
    environment:
      WALFERRY_DSN: postgres://walferry:walferry@postgres:5432/shop?sslmode=require
    ports:
      - 127.0.0.1:9402:9400
    restart: unless-stopped
    stop_grace_period: 30s
    depends_on:
      init-rabbitmq:
        condition: service_completed_successfully

  demo-consumer-rabbitmq:
    <<: *demo
    profiles: [rabbitmq]
    command: [consume, --rabbitmq, "amqp://walferry:walferry@rabbitmq:5672/"]
    restart: unless-stopped
    depends_on:
      rabbitmq:
        condition: service_healthy

  # Profile observe: alerts, the dashboard and traces of the walferry that publishes to Kafka.
  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [observe]
    volumes:
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
    ports:
      - 127.0.0.1:9090:9090

  grafana:
    image: grafana/grafana:12.1.1
    profiles: [observe]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/walferry.json
    volumes:
      - ./deploy/compose/grafana-sources.yml:/etc/grafana/provisioning/datasources/walferry.yml:ro
      - ./deploy/grafana/walferry.json:/etc/grafana/dashboards/walferry.json:ro
    ports:
      - 127.0.0.1:3000:3000

  jaeger:
    image: jaegertracing/jaeger:2.10.0
    profiles: [observe]
    environment:
      JAEGER_LISTEN_HOST: 0.0.0.0
    ports:
      - 127.0.0.1:16686:16686

  # The shop has no traces of its own, so the outbox gives each new row one.
  demo-traces:
    image: postgres:18.6
    profiles: [observe]
    command:
      - psql
      - postgres://postgres:postgres@postgres:5432/shop?sslmode=require
      - --command
      - ALTER TABLE outbox ALTER tracecontext SET DEFAULT 'traceparent=00-' || md5(random()::text) || '-' || left(md5(random()::text), 16) || '-01'
    depends_on:
      init:
        condition: service_completed_successfully

volumes:
  rabbitmq-tls:
