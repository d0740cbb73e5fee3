# Every key of walferry's configuration. A key marked "required" has no default; any other is shown with its default and
# may be left out. An unknown key is an error.
#
# ${NAME} inside a value is replaced by the environment variable NAME, which must be set; write $${ for a literal ${.
# Durations are like 500ms, 10s, 7d; sizes like 1000000, 1MB, 1.5GiB (1MB is 1,000,000 bytes, 1MiB is 1,048,576).
# Relative paths of files start at the working directory.

# One entry for each slot; required.
databases:
  - # Label of the metrics and the log lines, and name of the checkpoint: keep it for the life of the slot.
    # 1 to 63 of a-z, 0-9, _ and -. Required, unique.
    name: shop

    # libpq connection string: a URL or key=value pairs. PG* environment variables and ~/.pgpass fill what it leaves out.
    # Use sslmode=verify-full for any server on another host. Of several hosts the first that takes writes is chosen, and
    # each has 3 s, unless target_session_attrs and connect_timeout say otherwise. Required, or else dsn_file.
    # The connection strings of SQLAlchemy, Prisma, JDBC and Npgsql work too.
    dsn: postgres://walferry@127.0.0.1:5432/shop

    # A file that holds the connection string, read again at every connect.
    dsn_file: ""

    # Replaces the password of the connection string, and needs no escapes: password: ${PGSECRET}
    password: ""

    # Or a file that holds this password, read again at every connect.
    password_file: ""

    # Log in to Amazon RDS or Aurora with AWS credentials, instead of a password; see docs/guides/providers.md.
    aws_iam: false

    # The server's region. "" takes it from the host name, or else from AWS's configuration.
    aws_region: ""

    # wal reads a replication slot. poll queries the tables, and needs no logical replication: see docs/guides/polling.md.
    source: wal

    # Only with source: poll.
    poll:
      # The time between two polls that find less than a batch, 10ms to 1m.
      interval: 100ms
      # The most rows that one query reads, 1 to 10000.
      batch: 1000
      # A NOTIFY on this channel starts a poll at once. It does not pass a pooler. "": none.
      notify: ""
      # How long other instances wait for one that has died, 1s to 5m.
      lease: 10s

    # Logical replication slot: 1 to 63 of a-z, 0-9 and _. Required, unless source is poll.
    slot: walferry

    # Publication, exactly as the catalog has it. Required, unless source is poll.
    publication: walferry

    # Outbox tables. Required unless logical messages are on.
    outbox:
      - # schema.table, with the case that the catalog has, and with or without the quotes of SQL; a bare name is in public. Required.
        # * stands for any text: "*.outbox" is the table outbox in each schema, also in later ones. docs/guides/records.md has examples.
        table: public.outbox

        # The columns of the table. It needs no type unless something uses it. "" means none: without an aggregateid, records
        # have no key. Only id and payload must be named. One column may have several roles.
        columns:
          id: id
          aggregatetype: aggregatetype
          aggregateid: aggregateid
          type: type
          payload: payload
          # The record's partition, instead of the one that its key gives.
          partition: ""
          # The record's time, instead of that of the commit.
          timestamp: ""
          # A JSON object whose members become headers.
          headers: ""
          # A JSON object, or Debezium's properties text, with traceparent, tracestate and baggage.
          tracecontext: ""
          # The version of the payload's schema, for format and schema.
          version: ""

        # Topic of a row. {NAME} is the column with that role or name; there are also {table.schema} and {table.name}.
        topic: outbox.event.{aggregatetype}

        # The only topics that rows may go to, with * for any text: [orders, "billing.*"]. []: all topics.
        allowed_topics: []

        # Kafka headers that carry columns: {eventType: type, traceparent: tracingspancontext}. Values are sent as Postgres prints
        # them; NULL sends no header.
        headers: {}

        # Only with RabbitMQ: the columns for correlation_id, reply_to, priority, expiration and content_encoding, such as {reply_to: sender}.
        properties: {}

        # Only with RabbitMQ: true sends the members of columns.headers as numbers, booleans, lists and tables. false: as text.
        typed_headers: false

        # Deprecated: type_header: NAME means headers: {NAME: type}.
        type_header: ""

        # true publishes rows whose aggregateid is NULL, as records without a key. Kafka spreads these over all partitions, so they
        # have no order. false: such a row can never be published.
        allow_null_key: false

        # The key, if aggregateid is a bytea column: bytes, or hex, the text that Postgres prints. A change moves keys to other partitions.
        bytea_key: hex

        # Which payloads become tombstones, records without a value: on_null, on_empty (NULL or no bytes), or never.
        tombstones: on_null

        # The value of a record: payload (as it is), envelope, cloudevents_binary or cloudevents_structured.
        format: payload

        # Media type of the payloads. "": JSON for json and jsonb, bytes for bytea, else text. With format: payload, it adds the header content-type.
        content_type: ""

        # The attribute source of CloudEvents. "": /NAME/{table.schema}/{table.name}, with the name of the database from above.
        cloudevents_source: ""

        # Puts the ID of a schema from kafka.schema_registry before payloads that are encoded in a bytea column.
        schema:
          # avro or protobuf; "" turns it off.
          type: ""
          # The subject, with {topic} and {type}.
          subject: "{topic}-value"
          # The version of the subject that payloads are written with, if columns.version does not say it. 0: none.
          version: 0
          # The Protobuf message, which may have {type}. "": the only message of the schema.
          message: ""
          # true: payloads begin with their schema ID already, and walferry checks that it belongs to the subject.
          framed: false

        # A column that orders the rows of one key, a sequence or a time stamp, for what reads the table itself (polling, walferry
        # recover, init --backfill); "" if there is none. `walferry init` adds it to a table that it creates. With the WAL,
        # a table may lack the column walferry_order, which `walferry config new` writes here.
        order_column: ""

        # The column that tells `walferry prune` the age of a row: a timestamptz, or a timestamp or date in UTC.
        # "": the id tells it, and must be a UUIDv7.
        time_column: ""

        # For rows that lack a configured column, the name that it has there: {body: payload}. walferry remembers that by itself for
        # a backlog, so few need this; see docs/guides/migrations.md.
        former_columns: {}

        # Only with source: poll: how delivered rows are told from the others.
        progress:
          # snapshot writes to no row, and needs the table of `walferry init`. status, boolean and timestamp set a column after the
          # broker's acknowledgement, and delete deletes the row then. "": snapshot.
          by: ""
          # "": xid, status, sent or sent_at, by the way. With delete it is optional, and selects rows by pending.
          column: ""
          # The values of a status that are published; rows with others are left alone. []: pending.
          pending: []
          # true publishes rows whose status is NULL too.
          null_is_pending: false
          # The status that delivered rows get. "": sent.
          sent: ""
          # Another column, which gets the time when a status or a boolean is set.
          sent_at: ""
          # An SQL condition that a pending row must also meet, such as available_at <= now(). Not with snapshot. "": none.
          where: ""

        # What becomes of a row that can never be published. halt: the bridge of this database waits until somebody decides with
        # `walferry dlq`. dead_letter: the row goes to kafka.dead_letter_topic, and the events after it are published.
        on_poison: halt

        # Another policy for some kinds of poison: invalid, unroutable, format, too_large, refused. For too_large there is also
        # claim_check, which publishes a reference to the row: {too_large: claim_check, invalid: dead_letter}.
        on_poison_kind: {}

        # true: while a key has a dead letter, its later events become dead letters too. `walferry dlq retry` publishes all in order.
        park_keys: false

        # Options of Debezium's outbox event router, for records that are equal to Debezium's: see docs/guides/debezium.md. They replace columns,
        # topic, headers, allow_null_key and tombstones. `walferry config from-debezium` writes them. {}: walferry's own records.
        debezium: {}

    # Transactional logical messages: pg_logical_emit_message(true, prefix, content). For several prefixes, write a list.
    messages:
      # Only messages with this prefix are events, for example outbox. "": none are. Any database role can write messages.
      prefix: ""

      # As above, and so are all other keys of a table but table, order_column, time_column, former_columns and bytea_key.
      topic: outbox.event.{aggregatetype}

    # walferry stops at a row or message that an earlier configuration would have published, and at a table whose name differs from
    # one in outbox only by case or quotes. List here what is no event: [public.old_outbox]. * stands for any text.
    ignore:
      tables: []
      prefixes: []

    # Set it if Patroni is to copy the slot to its standbys, on Postgres 17 and later: it copies no slot that has failover.
    slot_without_failover: false

    # Leaves out what came with a replication origin: the rows that a subscription writes, say. Postgres 16 and later.
    skip_replicated: false

    # auto: temporary copies of the slot decode a backlog, which is faster than the stream (docs/guides/catch-up.md). Or off.
    catch_up: "off"
    # How many Postgres processes may decode at once: 1 to 8.
    catch_up_readers: 2
    # How much WAL must wait before they do: 256KiB to 16GiB.
    catch_up_after: 128MiB

    # Keep totals of the rows that are sent, and compare them with the outbox tables (docs/guides/verify.md). It needs SELECT on them.
    audit: false
    # Delete delivered rows that are older than this, such as 7d, as `walferry prune` does; at least 1m. It needs SELECT and DELETE.
    # 0s deletes nothing.
    keep: 0s

    # How long a stop waits for Kafka to acknowledge what is in flight; 0s does not wait.
    drain_timeout: 10s

    # How long a fast shutdown of Postgres may be delayed for the same reason; 0s does not delay it.
    shutdown_grace: 5s

    # How far back `walferry replay` can go. A second slot, <slot>_retain, keeps the WAL, and walferry moves it on; the
    # first bound that is reached counts, and with neither there is no such slot. It costs the disk that the WAL takes.
    # `walferry init` creates the slot. The defaults are 0B and 0s; `walferry config new` writes 1GiB and 24h.
    retain:
      # WAL that is kept, such as 10GiB; 0B: no bound. The slot may need an eighth more, plus the WAL of about 20 seconds.
      max_bytes: 0B
      # For how long, 1m to 720h; 0s: no bound.
      max_age: 0s

kafka:
  # Seed brokers, each host:port. One text with commas is a list too: brokers: ${BROKERS}. Required, unless sink has a destination.
  brokers: [127.0.0.1:9092]

  # What the brokers' logs and quotas show.
  client_id: walferry

  topics:
    # Create missing topics; false: a missing topic is an error.
    create: true

    # Partitions of the event topics that walferry creates. 0: the brokers' num.partitions.
    partitions: 0

    # Replicas of all topics that walferry creates, including checkpoints and dead letters. 0: one for each broker, at most 3.
    # A broker that is down counts if other topics have replicas on it.
    replication_factor: 0

  # none, gzip, snappy, lz4 or zstd.
  compression: lz4

  # The hash of a key that chooses its partition: murmur2, as in Kafka's Java client and Debezium, or crc32, as in librdkafka.
  partitioner: murmur2

  # How long a record may wait for others to share its batch; at most 1m. Events that are late by eight times as much, those
  # of a backlog, wait for it: fewer and larger requests cost bridge and brokers less. Others wait only while a request
  # is on its way, for it is answered sooner as a rule. 0: nothing waits.
  linger: 20ms

  # Bound on the bytes of records in flight; at least four times max_record. Several databases have equal shares of it, each
  # with room for a record of max_record and 1 KiB in any case. A request carries a quarter of a share, or one such
  # record: with brokers that are far away, more gives more events in the time of a round trip.
  max_buffered: 8MiB

  # Bound on key, value and headers of one record together, 1KiB to 64MiB. It must not exceed max.message.bytes of any
  # topic, less a little for the batch around the record.
  max_record: 1020KiB

  # Bound on one request with records, for services that take less than Kafka does; at least 64KiB above max_record. 0B: no
  # bound other than that of max_buffered.
  max_request: 0B

  # How long the brokers may take for a request with records; 1s to 2m. A broker that is silent for 10s more counts as down.
  request_timeout: 10s

  # Kafka header that carries the event's position in the WAL; "" turns it off.
  position_header: walferry-position

  # Where `walferry dlq add` and on_poison move an event that can never be published; for such events alone. A missing
  # topic is created with unlimited retention, if topics.create allows.
  dead_letter_topic: walferry.dead-letters

  # The other keys may be set only when enabled is true.
  tls:
    enabled: false

    # PEM certificates that sign the brokers' certificates; "" takes the system's.
    ca_file: ""

    # Client certificate and its key, both PEM, both or neither.
    cert_file: ""
    key_file: ""

    # Name in the brokers' certificates; "" takes each broker's host.
    server_name: ""

    # Accept any certificate. For tests only.
    insecure_skip_verify: false

  sasl:
    # PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or AWS_MSK_IAM; "" does not authenticate, and then no other key may be set.
    mechanism: ""
    username: ""

    # Exactly one of these with PLAIN and SCRAM. The file is read again at every connect.
    password: ""
    password_file: ""

    # For AWS_MSK_IAM: the brokers' region. "" takes it from their host names, or else from AWS's configuration.
    aws_region: ""

    # For OAUTHBEARER: exactly one of token_file and token_url.
    oauth:
      # A file that holds a token, read again at every authentication.
      token_file: ""

      # A token endpoint for the client-credentials flow. It needs client_id, and client_secret or client_secret_file.
      token_url: ""
      client_id: ""
      client_secret: ""
      client_secret_file: ""

      # More parameters of the request for a token: {scope: kafka}.
      parameters: {}

      # PEM certificates that sign the endpoint's certificate; "" takes the system's.
      ca_file: ""

      # SASL extensions, which the brokers get with the token.
      extensions: {}

  # A registry with the API of Confluent's Schema Registry, for the option schema. Files are read again for every look-up.
  schema_registry:
    url: ""

    # Basic authentication, with password or password_file; or else a file that holds a bearer token.
    username: ""
    password: ""
    password_file: ""
    token_file: ""

    # More HTTP headers, with their values or with files that hold them: {target-sr-cluster: lsrc-123}. Values are never shown.
    headers: {}
    header_files: {}

    # As in tls, for a URL with https.
    ca_file: ""
    cert_file: ""
    key_file: ""

# Where events go instead of Kafka: leave kafka, delivery and checkpoint.topic out then; see docs/guides/brokers.md. The keys max_record,
# max_buffered, position_header and schema_registry apply to every destination, and may stand here instead of under kafka.
sink:
  # A file that events are appended to, a JSON object on each line; "-" is standard output. For trying walferry, or for a program
  # that reads lines. A file takes the events of one database. Checkpoints need state.store.
  file: ""
  # NATS JetStream; see docs/guides/nats.md. The topic of an event is its subject.
  nats:
    # nats://HOST:4222, tls:// for TLS, ws:// or wss:// for WebSockets; several with commas between.
    url: ""
    # At most one way to log in. Files are read again at every connect.
    credentials_file: ""
    nkey_file: ""
    username: ""
    password: ""
    password_file: ""
    token: ""
    token_file: ""
    # As kafka.tls.
    tls:
      enabled: false
      ca_file: ""
      cert_file: ""
      key_file: ""
      server_name: ""
      insecure_skip_verify: false
    # For a server with handshake_first. It turns TLS on.
    tls_handshake_first: false
    # The domain of JetStream, if url leads to a leaf node.
    domain: ""
    # Replaces _INBOX in the subjects of replies, if the user may subscribe only to its own.
    inbox_prefix: ""
    # `walferry init` creates it for the subjects that no other stream takes. Later changes of the limits here have no effect on it.
    stream:
      name: walferry
      # How long a message is kept; 0s: no limit.
      max_age: 168h
      # When the stream is full, events wait. The servers reserve this much; 0B: no limit. The default is reduced if JetStream has less room.
      max_bytes: 4GiB
      # How long the stream drops an event that is sent again after a crash.
      duplicate_window: 2m
    # Of the streams and the bucket that walferry creates. 0: three in a cluster, otherwise one.
    replicas: 0
    # Where the state of all databases is kept, unless state.store is set.
    checkpoint_bucket: walferry_checkpoints
    dead_letter_stream: walferry_dead_letters
  # RabbitMQ; see docs/guides/rabbitmq.md. The topic of an event is its routing key. Checkpoints and dead letters are kept in Postgres.
  rabbitmq:
    # amqp://USER:PASSWORD@HOST:5672/VHOST, or amqps:// for TLS. Or a file with the URL, which is read again at every connect.
    # For a cluster, write HOST1:5672,HOST2:5672 in the place of the host.
    url: ""
    url_file: ""
    # `walferry init` creates it, unless it has {topic} or a {column} that varies; "" is the default exchange, where the topic names a queue.
    exchange: walferry
    # If no queue takes an event: wait until one does, or make it a dead_letter. on_poison does not decide this.
    on_unroutable: wait
    # If a confirm takes longer, walferry connects again and repeats the event. 1s to 10m.
    confirm_timeout: 30s
    # For amqps://. With cert_file and a URL without a user, the certificate is the login.
    ca_file: ""
    cert_file: ""
    key_file: ""
    server_name: ""
  # HTTP endpoints; see docs/guides/webhooks.md. A single one needs no list. Checkpoints and dead letters are kept in Postgres.
  webhook:
  # - url: https://billing.example.com/events
  #   topics: ["*"]        # an event goes to the first endpoint that matches its topic
  #   secret: ${SECRET}    # whsec_ and 24 to 64 bytes in base64; during a rotation several, separated by white space
  #   secret_file: ""      # instead of secret; read again every 5 seconds
  #   concurrency: 32      # parallel requests of each database: 1 to 1024
  #   batch: 1             # events in a request: 1 to 1000; above 1, each body is a JSON array
  #   timeout: 30s         # of a request: 1s to 2m
  #   give_up_after: 2m    # with on_poison: dead_letter, how long an event may fail while others pass; 0s: no limit
  #   headers: {}          # added to each request, such as Authorization
  #   header_files: {}     # the same, with each value from a file
  #   oauth: {}            # a bearer token; the keys of kafka.sasl.oauth, without extensions
  #   ca_file: ""
  #   cert_file: ""
  #   key_file: ""

# Where checkpoints and dead letters are kept, for a sink.file that is a path, or for brokers without transactions or compaction; see
# docs/guides/state.md.
state:
  # postgres: in tables of the schema walferry_state; leave checkpoint.topic out then. "": in Kafka or JetStream. RabbitMQ
  # and webhooks always have postgres, and a file has none.
  store: ""

  # The database of those tables, as in databases. "" is the database of the events.
  dsn: ""
  dsn_file: ""
  password: ""
  password_file: ""
  aws_iam: false
  aws_region: ""

# at_least_once, or exactly_once: events and the checkpoint that covers them are committed in one Kafka transaction, so
# that a consumer with isolation.level=read_committed gets each event once, a little later. It needs
# Kafka 4.0 or later to be sure, and checkpoints; see docs/guides/kafka.md.
delivery: at_least_once

# The positions of all databases, kept in Kafka beside the events. With them a crash repeats few events, and a slot that
# was recreated or moved does not go unnoticed.
checkpoint:
  # A compacted topic, created if kafka.topics.create allows. "" turns checkpoints off.
  topic: walferry.checkpoints

  # The least time between two checkpoints, and so between two confirmations to Postgres; 100ms to 1m. A crash may repeat
  # what was acknowledged within it.
  interval: 1s

# HTTP server for metrics and health. It has no authentication.
admin:
  # host:port; an empty host means every interface; "" turns the server off.
  listen: 127.0.0.1:9400

log:
  # debug, info, warn or error.
  level: info

  # json, pretty, or auto: pretty on a terminal, json elsewhere.
  format: auto
