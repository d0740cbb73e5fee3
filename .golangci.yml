# The linters that guard this code. Each one is here because it has caught, or
# would catch, a real defect; style without consequence is left to the formatters.
version: "2"

run:
  build-tags: [browser, capture, debezium, engine, faults, helm, interop, kubernetes, memory, mirrormaker, moto, patroni, pooler, profile, prometheus, python, rabbitmq, redis, release, snippets, speed, webhook]

linters:
  default: none
  enable:
    - bodyclose # an unread response body leaks its connection
    - copyloopvar # a loop copy that Go 1.22 made pointless
    - depguard # keeps the rooms apart, see the rules below
    - errcheck # an ignored error is a lost event
    - errorlint # == and type switches do not see through %w
    - forbidigo # calls that have no place here, see the list below
    - govet
    - ineffassign
    - misspell
    - nolintlint # an exception names its linter and says why
    - revive
    - staticcheck
    - unconvert
    - unused

  settings:
    depguard:
      rules:
        # What identifies an event: consumers may import it, so it has no dependencies.
        event:
          list-mode: strict
          files:
            - ${base-path}/event/**
            - "!$test"
          allow:
            - $gostd
        # Services import it: they get the driver, and nothing else.
        outbox:
          list-mode: strict
          files:
            - ${base-path}/outbox/**
            - "!$test"
          allow:
            - $gostd
            - github.com/jackc/pgx/v5
            - github.com/walferry/walferry/outbox$ # for outboxtest
        inbox:
          list-mode: strict
          files:
            - ${base-path}/inbox/*.go
            - "!$test"
          allow:
            - $gostd
            - github.com/jackc/pgx/v5
        # Services import it: they get the Redis client, and nothing else.
        redisinbox:
          list-mode: strict
          files:
            - ${base-path}/inbox/redisinbox/**
            - "!$test"
          allow:
            - $gostd
            - github.com/redis/go-redis/v9
        # Services import it: they get the Kafka client, and nothing else.
        consume:
          list-mode: strict
          files:
            - ${base-path}/consume/**
            - "!${base-path}/consume/natsjs/**"
            - "!${base-path}/consume/rabbitmq/**"
            - "!${base-path}/consume/telemetry/**"
            - "!$test"
          allow:
            - $gostd
            - github.com/twmb/franz-go
            - github.com/walferry/walferry/consume
        # Services import it: they get the NATS client, and nothing else.
        consume-natsjs:
          list-mode: strict
          files:
            - ${base-path}/consume/natsjs/**
          allow:
            - $gostd
            - github.com/nats-io/nats.go
            - github.com/walferry/walferry/consume/event
            - github.com/walferry/walferry/consume/internal
            - github.com/walferry/walferry/consume/subscribe
        # Services import it: they get the RabbitMQ client, and nothing else.
        consume-rabbitmq:
          list-mode: strict
          files:
            - ${base-path}/consume/rabbitmq/**
          allow:
            - $gostd
            - github.com/rabbitmq/amqp091-go
            - github.com/walferry/walferry/consume/event
            - github.com/walferry/walferry/consume/internal
            - github.com/walferry/walferry/consume/subscribe
        # What handlers need, and the engine that calls them; knows no broker.
        consume-subscribe:
          list-mode: strict
          files:
            - ${base-path}/consume/subscribe/**
            - ${base-path}/consume/internal/**
            - ${base-path}/consume/webhook/**
          allow:
            - $gostd
            - github.com/walferry/walferry/consume/event
            - github.com/walferry/walferry/consume/internal
            - github.com/walferry/walferry/consume/subscribe
        # Reads headers and bytes; knows no broker.
        consume-event:
          list-mode: strict
          files:
            - ${base-path}/consume/event/**
            - "!$test"
          allow:
            - $gostd
        # Adapters for the hooks of consume. The service chooses the SDK and the exporters.
        telemetry:
          list-mode: strict
          files:
            - ${base-path}/consume/telemetry/**
            - "!$test"
          allow:
            - $gostd
            - github.com/prometheus/client_golang/prometheus$
            - github.com/twmb/franz-go/pkg/kgo
            - github.com/walferry/walferry/consume
            - go.opentelemetry.io/otel
          deny:
            - pkg: go.opentelemetry.io/otel/sdk
              desc: the service chooses its SDK
        # Services import it: they get the driver, and the client of no broker.
        saga:
          list-mode: strict
          files:
            - ${base-path}/saga/**
            - "!${base-path}/saga/sagametrics/**"
          allow:
            - $gostd
            - github.com/jackc/pgx/v5
            - github.com/walferry/walferry/consume/event
            - github.com/walferry/walferry/consume/subscribe
            - github.com/walferry/walferry/inbox$
            - github.com/walferry/walferry/outbox$
            - github.com/walferry/walferry/saga
        # People copy them, so they need nothing internal.
        small-examples:
          list-mode: lax
          files:
            - ${base-path}/examples/lock/**
            - ${base-path}/examples/nats/**
            - ${base-path}/examples/orm/**
            - ${base-path}/examples/rabbitmq/**
            - ${base-path}/examples/service/**
            - "!$test"
          deny:
            - pkg: github.com/walferry/walferry/internal
              desc: a copy could not import it
        # Pure functions of bytes: no I/O, no logger, no driver.
        decode:
          list-mode: strict
          files:
            - ${base-path}/decode/**
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/internal/lib/jsondepth
            - github.com/walferry/walferry/internal/lib/jsonscan
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
        # Knows LSNs; knows nothing of outbox rows, events and Kafka.
        replication:
          list-mode: strict
          files:
            - ${base-path}/replication/**
            - "!$test"
          allow:
            - $gostd
            - github.com/jackc/pglogrepl
            - github.com/jackc/pgx/v5
            - golang.org/x/sys/unix
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/internal/lib/hint # the error that says what to do
            - github.com/walferry/walferry/internal/lib/coalesce
            - github.com/walferry/walferry/internal/lib/keepalive
            - github.com/walferry/walferry/internal/lib/pghosts
            - github.com/walferry/walferry/internal/lib/prepared
            - github.com/walferry/walferry/replication
        # Turns events into messages; knows no broker.
        route:
          list-mode: strict
          files:
            - ${base-path}/route/**
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/internal/lib/jsondepth
            - github.com/walferry/walferry/internal/lib/jsonscan
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/route$
        # Steps of the router. The SDK of CloudEvents is for their tests only.
        formats:
          list-mode: strict
          files:
            - ${base-path}/internal/format/*.go
            - ${base-path}/internal/format/schema/**
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/internal/lib/jsondepth
            - github.com/emicklei/proto
            - github.com/twmb/franz-go/pkg/sr$
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/route
        # Says what a sink must do; knows no broker.
        sink:
          list-mode: strict
          files:
            - ${base-path}/sink/*.go
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/route
        # Tests any sink; knows the interface, and no sink.
        sinktest:
          list-mode: strict
          files:
            - ${base-path}/sink/sinktest/**
          allow:
            - $gostd
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/route
            - github.com/walferry/walferry/sink$
        # Knows messages and Kafka; knows nothing of Postgres.
        kafka-sink:
          list-mode: strict
          files:
            - ${base-path}/sink/kafka/**
            - "!$test"
          allow:
            - $gostd
            - github.com/pierrec/lz4/v4
            - github.com/twmb/franz-go
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/internal/broker$
            - github.com/walferry/walferry/internal/lib/kafka
            - github.com/walferry/walferry/route
            - github.com/walferry/walferry/sink$
          deny:
            - pkg: github.com/twmb/franz-go/pkg/kfake
              desc: a fake broker is for tests only
        # Knows messages and files; knows nothing of Postgres and brokers.
        file-sink:
          list-mode: strict
          files:
            - ${base-path}/sink/file/**
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/internal/lib/hint # the error that says what to do
            - github.com/walferry/walferry/internal/lib/quote
            - github.com/walferry/walferry/route
            - github.com/walferry/walferry/sink$
        # Knows positions in the WAL; knows nothing of outbox rows, events and brokers.
        checkpoint:
          list-mode: strict
          files:
            - ${base-path}/checkpoint/*.go
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/replication
        # Knows Kafka and the keys of checkpoints; knows nothing of what a checkpoint says.
        kafkastore:
          list-mode: strict
          files:
            - ${base-path}/checkpoint/kafkastore/**
            - "!$test"
          allow:
            - $gostd
            - github.com/twmb/franz-go
            - github.com/walferry/walferry/checkpoint$
            - github.com/walferry/walferry/internal/lib/hint # the error that says what to do
            - github.com/walferry/walferry/internal/lib/kafka
            - github.com/walferry/walferry/internal/lib/wait
          deny:
            - pkg: github.com/twmb/franz-go/pkg/kfake
              desc: a fake broker is for tests only
        # Knows rows and events; knows nothing of Kafka.
        table:
          list-mode: strict
          files:
            - ${base-path}/internal/proof/table/**
            - "!$test"
          allow:
            - $gostd
            - github.com/jackc/pglogrepl
            - github.com/jackc/pgx/v5
            - github.com/walferry/walferry/decode
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/internal/lib/hint # the error that says what to do
            - github.com/walferry/walferry/internal/lib/pghosts # the watch's connection is optional
            - github.com/walferry/walferry/internal/lib/searchpath
            - github.com/walferry/walferry/replication
            - github.com/walferry/walferry/route$ # the kinds of poison
            - github.com/walferry/walferry/internal/proof/table
        # Is asked about every event: no SDK, and nothing of brokers and databases.
        tracing:
          list-mode: strict
          files:
            - ${base-path}/internal/delivery/tracing/**
            - "!$test"
          allow:
            - $gostd
            - github.com/rs/zerolog
            - google.golang.org/protobuf/encoding/protowire
            - github.com/walferry/walferry/event
            - github.com/walferry/walferry/internal/config/input
            - github.com/walferry/walferry/internal/lib/retryafter
        # Knows bytes and files.
        spill:
          list-mode: strict
          files:
            - ${base-path}/internal/lib/spill/**
            - "!$test"
          allow:
            - $gostd
            - github.com/walferry/walferry/internal/lib/hint # the error that says what to do
        # Finds, describes, creates and reads topics; knows nothing of rows and events.
        kafka:
          list-mode: strict
          files:
            - ${base-path}/internal/lib/kafka/**
            - "!$test"
          allow:
            - $gostd
            - github.com/twmb/franz-go
            - github.com/walferry/walferry/internal/lib/kafka$ # for its package compacted
            - github.com/walferry/walferry/internal/lib/quote
            - github.com/walferry/walferry/internal/lib/wait
            - github.com/walferry/walferry/internal/lib/hint # the error that says what to do
        # Knows the options and their limits; opens nothing.
        config:
          list-mode: strict
          files:
            - ${base-path}/internal/config/*.go
            - "!$test"
          allow:
            - $gostd
            - github.com/dustin/go-humanize
            - github.com/goccy/go-yaml
            - github.com/jackc/pgx/v5
            - github.com/nats-io/nkeys # the seed of a login
            - github.com/walferry/walferry$ # the example configuration
            - github.com/walferry/walferry/decode # the roles of columns
            - github.com/walferry/walferry/internal/format/amqpfields # the names of properties
            - github.com/walferry/walferry/internal/config/awsiam # the password of a login to RDS
            - github.com/walferry/walferry/internal/format$ # the rules of CloudEvents
            - github.com/walferry/walferry/internal/config/input
            - github.com/walferry/walferry/internal/lib/retryafter # for its HTTP clients
            - github.com/walferry/walferry/route # Kafka's rule for names of topics
        # Publishes while it runs; knows nothing of commands and HTTP.
        bridge:
          list-mode: lax
          files:
            - ${base-path}/bridge/**
            - "!**/deprecated.go" # forwards former names to the commands
            - "!$test"
          deny:
            - pkg: github.com/walferry/walferry/internal/impl/source/poll
              desc: ask the outlet.Runner
            - pkg: github.com/walferry/walferry/internal/ops
              desc: what commands do stays out of the running bridge
        # The bridge knows every room below it. Only commands and HTTP know the bridge.
        bridge-is-the-top:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!${base-path}/bridge/**"
            - "!${base-path}/internal/ops/**"
            - "!${base-path}/internal/testkit/world/**"
            - "!${base-path}/cmd/**"
          deny:
            - pkg: github.com/walferry/walferry/bridge
              desc: only cmd and internal/ops may import bridge
        # Only wiring chooses brokers, stores and sources. What lies below it gets a database.DB.
        wiring-is-above:
          list-mode: lax
          files:
            - ${base-path}/internal/**
            - "!$test"
            - "!${base-path}/internal/ops/**"
            - "!${base-path}/internal/testkit/**"
          deny:
            - pkg: github.com/walferry/walferry/internal/impl/wiring
              desc: take a database.DB
        # These serve every source, and know none.
        source-neutral:
          list-mode: lax
          files:
            - ${base-path}/internal/proof/audit/**
            - ${base-path}/internal/database/**
            - ${base-path}/internal/delivery/**
            - ${base-path}/internal/health/monitor/**
            - ${base-path}/internal/ops/doctor/**
            - ${base-path}/internal/ops/find/**
            - ${base-path}/internal/ops/pause/**
            - ${base-path}/internal/ops/prune/**
            - ${base-path}/internal/ops/reconcile/**
            - ${base-path}/internal/ops/status/**
            - "!$test"
          deny:
            - pkg: github.com/walferry/walferry/internal/impl/source/poll
              desc: ask the source.Source
            - pkg: github.com/walferry/walferry/internal/impl/source/wal
              desc: ask the source.Source
        # Only Kafka's own packages know its client. The schema registry is no part of it, and the demo is a consumer.
        kafka-client:
          list-mode: lax
          files:
            - ${base-path}/bridge/**
            - ${base-path}/cmd/walferry/**
            - ${base-path}/internal/**
            - "!$test"
            - "!${base-path}/internal/impl/broker/kafka/**"
            - "!${base-path}/internal/impl/state/kafka/**"
            - "!${base-path}/internal/lib/kafka/**"
            - "!${base-path}/internal/testkit/**"
          allow:
            - github.com/twmb/franz-go/pkg/sr
          deny:
            - pkg: github.com/twmb/franz-go
              desc: ask wiring for a broker.Broker, a broker.Reader or a state.Store
            - pkg: github.com/walferry/walferry/internal/lib/kafka
              desc: ask wiring for a broker.Broker, a broker.Reader or a state.Store
        # The same for NATS. The configuration reads its keys.
        nats-client:
          list-mode: lax
          files:
            - ${base-path}/bridge/**
            - ${base-path}/cmd/walferry/**
            - ${base-path}/internal/**
            - "!$test"
            - "!${base-path}/internal/impl/broker/nats/**"
            - "!${base-path}/internal/impl/state/nats/**"
            - "!${base-path}/internal/testkit/**"
          deny:
            - pkg: github.com/nats-io/nats.go
              desc: ask wiring for a broker.Broker, a broker.Reader or a state.Store
        # What tests need must not end up in the binary.
        no-test-tools-in-the-binary:
          list-mode: lax
          files:
            - ${base-path}/bridge/**
            - ${base-path}/replication/**
            - ${base-path}/decode/**
            - ${base-path}/route/**
            - ${base-path}/sink/**
            - ${base-path}/checkpoint/**
            - ${base-path}/internal/**
            - "!${base-path}/internal/testkit/**"
            - ${base-path}/cmd/walferry/**
            - "!$test"
          deny:
            - pkg: github.com/fergusstrange/embedded-postgres
              desc: downloads a server for the demo only
            - pkg: github.com/twmb/franz-go/pkg/kfake
              desc: a fake broker is for tests and the demo only
            - pkg: github.com/walferry/walferry/internal/testkit
              desc: it is for tests and the demo only
            - pkg: github.com/walferry/walferry/sink/sinktest
              desc: the conformance suite is for tests only

    errcheck:
      exclude-functions:
        # Closing a response body after reading it tells nothing new.
        - (io.ReadCloser).Close
        # The peer went away, or the formatter's caller sees the error itself.
        - fmt.Fprint(net/http.ResponseWriter)
        - fmt.Fprintf(net/http.ResponseWriter)
        - fmt.Fprintln(net/http.ResponseWriter)
        - io.WriteString(fmt.State)

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for a state, a timer or the context
        - pattern: ^fmt\.Print(f|ln)?$
          msg: log, or write to an io.Writer that the caller gave
        - pattern: ^fmt\.Fprint(f|ln)?$
          msg: printf escapes the control characters of names
        - pattern: ^context\.(Background|TODO)$
          msg: take the caller's context

    govet:
      enable:
        - nilness
        - unusedwrite

    nolintlint:
      require-explanation: true
      require-specific: true

    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration

    staticcheck:
      checks:
        - all
        - -ST1000 # revive's package-comments says it better
        - -ST1003 # initialisms follow Postgres' and Kafka's own names
        - -ST1016
        - -ST1020 # revive's exported covers the comment forms
        - -ST1021
        - -ST1022
        - -QF1001 # De Morgan's form is not always the one to read
        - -QF1008 # naming the embedded field can be the clearer form

  exclusions:
    generated: strict
    rules:
      # A test needs no doc comments. It has no caller to take a
      # context from where t.Context() is already over, as in t.Cleanup. The same holds for the harness of test/integration.
      - path: _test\.go$|^internal/testkit/world/
        linters: [revive]
        text: ^(exported|package-comments)
      - path: _test\.go$|^internal/testkit/world/
        linters: [forbidigo]
        text: (context\.Background|fmt\.Print)
      - path: _test\.go$|^internal/testkit/world/
        linters: [errcheck]
        text: \b(Close|Setenv|Unsetenv)\b
      # Only the commands of walferry write users' names to a terminal.
      - path-except: ^cmd/walferry/
        linters: [forbidigo]
        text: fmt\.Fprint
      - path: _test\.go$
        linters: [forbidigo]
        text: fmt\.Fprint
      # These files with build tags are older than their linting: they must compile and pass vet. Do not add to the list.
      - path: ^(bench/(equal|equal_rows|switch)|test/services/\w+_speed|test/integration/\w+/(matrix_\w+|reconcile_million|capture\w*|interop|letters_memory|snippets))_test\.go$
        linters: [bodyclose, copyloopvar, errcheck, errorlint, forbidigo, ineffassign, misspell, nolintlint, revive, staticcheck, unconvert, unused]
      # A command owns standard output and the first context.
      - path: ^cmd/
        linters: [forbidigo]
        text: (fmt\.Print|context\.Background)
      # A terminal that went away is not an error worth an exit code.
      - path: ^cmd/
        linters: [errcheck]
        text: fmt\.Fprint

formatters:
  enable:
    - gci
    - gofumpt
  settings:
    gci:
      sections:
        - standard
        - default
        - prefix(github.com/walferry/walferry) # bench, a module of its own, imports it too
    gofumpt:
      module-path: github.com/walferry/walferry
  exclusions:
    generated: strict

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
