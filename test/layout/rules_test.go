package layout

// rules say which packages may import which. The type rule explains the fields.
// The order of the folders in internal is that of the map in DESIGN.md.
var rules = []rule{
	// The modules for services. What they import ends up in each service.
	{
		in:   "./outbox/... ./inbox",
		only: "github.com/jackc/pgx/v5/...",
		why:  "a service gets the driver, and nothing else",
	},
	{
		in:   "./inbox/redisinbox/...",
		only: "github.com/redis/go-redis/v9",
		why:  "a service gets the Redis client, and nothing else",
	},
	{
		in:     "./consume/...",
		except: "./consume/natsjs/... ./consume/rabbitmq/... ./consume/telemetry/...",
		only:   "github.com/twmb/franz-go/...",
		why:    "a service gets the Kafka client, and nothing else",
	},
	{
		in:        "./consume/natsjs/...",
		withTests: true,
		only:      "github.com/nats-io/nats.go/... ./consume/event ./consume/internal/... ./consume/subscribe/...",
		why:       "a service gets the NATS client, and nothing else",
	},
	{
		in:        "./consume/rabbitmq/...",
		withTests: true,
		only:      "github.com/rabbitmq/amqp091-go ./consume/event ./consume/internal/... ./consume/subscribe/...",
		why:       "a service gets the RabbitMQ client, and nothing else",
	},
	{
		in:        "./consume/subscribe/... ./consume/internal/... ./consume/webhook/...",
		withTests: true,
		only:      "./consume/event",
		why:       "handlers and their engine know no broker",
	},
	{
		in:  "./consume/event/...",
		why: "it reads headers and bytes, and knows no broker",
	},
	{
		in: "./consume/telemetry/...",
		only: `./consume/... github.com/prometheus/client_golang/prometheus github.com/twmb/franz-go/pkg/kgo
			go.opentelemetry.io/otel/...`,
		never: "go.opentelemetry.io/otel/sdk/...",
		why:   "these are adapters for hooks, and the service chooses its SDK and its exporters",
	},
	{
		in:        "./saga/...",
		except:    "./saga/sagametrics/...",
		withTests: true,
		only:      "github.com/jackc/pgx/v5/... ./consume/event ./consume/subscribe/... ./inbox ./outbox",
		why:       "a service gets the driver, and the client of no broker",
	},
	{
		in:    "./examples/lock/... ./examples/nats/... ./examples/orm/... ./examples/rabbitmq/... ./examples/service/...",
		never: "./internal/...",
		why:   "people copy these examples, and a copy could not import it",
	},

	// The path of an event.
	{
		in:  "./internal/event/...",
		why: "everything uses what identifies an event, so it has no dependencies",
	},
	{
		in:   "./decode/...",
		only: "./internal/event ./internal/lib/jsondepth ./internal/lib/jsonscan ./internal/lib/pgoutput",
		why:  "it has pure functions of bytes, without I/O, a logger or a driver",
	},
	{
		in: "./replication/...",
		only: `github.com/jackc/pgerrcode github.com/jackc/pglogrepl github.com/jackc/pgx/v5/... golang.org/x/sys/unix ./internal/event
			./internal/lib/coalesce ./internal/lib/hint ./internal/lib/match ./internal/lib/pg
			./internal/lib/pgoutput ./internal/lib/prepared ./internal/lib/quote ./internal/lib/wait`,
		why: "it knows LSNs, and nothing of outbox rows and brokers",
	},
	{
		in:   "./internal/route ./internal/route/debezium ./internal/route/amqpfields",
		only: "./decode ./internal/event ./internal/lib/jsondepth ./internal/lib/jsonscan",
		why:  "it turns events into messages, and knows no broker",
	},
	{
		in:   "./internal/route/format ./internal/route/schema/...",
		only: "github.com/emicklei/proto github.com/twmb/franz-go/pkg/sr ./decode ./internal/route ./internal/lib/jsondepth",
		why:  "these are steps of the router, and the SDK of CloudEvents is for their tests only",
	},
	{
		in:   "./sink",
		only: "./decode ./internal/event ./internal/route",
		why:  "it says what a sink must do, and knows no broker",
	},
	{
		in:        "./sink/sinktest/...",
		withTests: true,
		only:      "./decode ./internal/event ./internal/route ./sink",
		why:       "it tests any sink, so it knows none",
	},
	{
		in: "./sink/kafka",
		only: `github.com/pierrec/lz4/v4 github.com/twmb/franz-go/...
			./decode ./internal/event ./internal/route ./sink ./internal/broker ./sink/kafka/kafkaclient`,
		why: "it knows messages and Kafka, and nothing of Postgres",
	},
	{
		in:   "./sink/file/...",
		only: "./decode ./internal/broker ./internal/route ./sink ./internal/lib/hint ./internal/lib/quote",
		why:  "it knows messages and files, and nothing of Postgres and brokers",
	},
	{
		in:   "./internal/checkpoint",
		only: "./internal/event ./replication",
		why:  "it knows positions in the WAL, and nothing of outbox rows and brokers",
	},
	{
		in:   "./sink/kafka/checkpointtopic/...",
		only: "github.com/twmb/franz-go/... ./internal/checkpoint ./internal/lib/hint ./sink/kafka/kafkaclient ./sink/kafka/compacted ./internal/lib/wait",
		why:  "it knows Kafka and the keys of checkpoints, and nothing of what a checkpoint says",
	},
	{
		in:   "./sink/kafka/kafkaclient ./sink/kafka/compacted ./sink/kafka/seeds",
		only: "github.com/twmb/franz-go/... ./internal/lib/hint ./internal/lib/quote ./internal/lib/wait",
		why:  "it knows topics, and nothing of rows and events",
	},
	{
		in:    "./sink/...",
		never: "./internal/...",
		but: `./internal/broker ./internal/checkpoint ./internal/config/... ./internal/event ./internal/lib/...
			./internal/route/... ./internal/state`,
		why: "a destination knows the contracts that it implements, and nothing of what uses it",
	},

	// Single packages in internal.
	{
		in: "./internal/table/...",
		only: `github.com/jackc/pgerrcode github.com/jackc/pgx/v5/... ./decode ./internal/event ./replication ./internal/route
			./internal/lib/hint ./internal/lib/match ./internal/lib/pg ./internal/lib/searchpath ./internal/lib/wait`,
		why: "it knows rows and events, and nothing of brokers",
	},
	{
		in: "./internal/health/tracing/...",
		only: `github.com/rs/zerolog google.golang.org/protobuf/encoding/protowire
			./internal/event ./internal/config/input ./internal/lib/retryafter`,
		why: "it is asked about every event, so it has no SDK, and knows nothing of brokers and databases",
	},
	{
		in:   "./internal/lib/spill/...",
		only: "./internal/lib/hint",
		why:  "it knows bytes and files",
	},
	{
		in: "./internal/config",
		only: `github.com/dustin/go-humanize github.com/goccy/go-yaml/... github.com/jackc/pgx/v5/... github.com/nats-io/nkeys
			./decode ./internal/route ./internal/route/amqpfields ./internal/route/debezium ./internal/route/format
			./internal/config/awsiam ./internal/config/input ./internal/lib/retryafter`,
		why: "it knows the options and their limits, and opens nothing",
	},

	// The layers of the binary.
	{
		in: `./internal/lib/... ./internal/config/... ./internal/broker ./internal/state/... ./internal/table ./internal/audit
			./internal/health/... ./internal/source/... ./internal/database ./internal/delivery/... ./internal/publish/... ./internal/doctorchecks`,
		never: "./sink/... ./internal/state/pgstate",
		but:   "./sink ./sink/kafka",
		why:   "these know the contracts of destinations and stores, and not their implementations",
	},
	{
		in:    "./internal/bridge/...",
		never: "./internal/commands/... ./internal/daemon/... ./internal/poll/...",
		why:   "the running bridge knows no command, and runs a source through downstream.Runner",
	},
	{
		in:     "./...",
		except: "./internal/bridge/... ./cmd/... ./internal/commands/... ./internal/daemon ./internal/testkit/world",
		never:  "./internal/bridge/...",
		why:    "only commands know the bridge",
	},
	{
		in:     "./internal/...",
		except: "./internal/bridge ./internal/commands/... ./internal/daemon ./internal/testkit/...",
		never:  "./internal/wiring",
		why:    "only wiring chooses brokers, stores and sources, and what lies below it gets a database.DB",
	},
	{
		in: `./internal/audit/... ./internal/database/... ./internal/delivery/... ./internal/doctorchecks ./internal/health/monitor/... ./internal/publish/...
			./internal/commands/doctor/... ./internal/commands/find/... ./internal/commands/pause/... ./internal/commands/prune/...
			./internal/commands/reconcile/... ./internal/commands/status/...`,
		never: "./internal/poll/... ./internal/wal/...",
		why:   "these packages serve every source, so they ask the source.Source",
	},
	{
		in:     "./cmd/walferry/... ./internal/... ./sink/...",
		except: "./sink/kafka/... ./internal/testkit/...",
		never:  "github.com/twmb/franz-go/... ./sink/kafka/kafkaclient ./sink/kafka/compacted ./sink/kafka/seeds",
		but:    "github.com/twmb/franz-go/pkg/sr", // the schema registry
		why:    "only Kafka's own packages know its client, and the others ask wiring for a broker or a store",
	},
	{
		in:     "./cmd/walferry/... ./internal/... ./sink/...",
		except: "./sink/nats/... ./internal/testkit/...",
		never:  "github.com/nats-io/nats.go/...",
		why:    "only the packages for NATS know its client, and the others ask wiring for a broker or a store",
	},
	{
		in:     "./cmd/walferry/... ./decode/... ./internal/... ./replication/... ./sink/...",
		except: "./internal/testkit/...",
		never: `github.com/fergusstrange/embedded-postgres/... github.com/twmb/franz-go/pkg/kfake
			./internal/testkit/... ./sink/sinktest`,
		why: "what tests and the demo need must not end up in the binary",
	},
}
