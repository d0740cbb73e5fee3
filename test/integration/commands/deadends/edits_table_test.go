package deadends

// change is an edit of the file of a deployment that has a backlog.
type change struct {
	key      string // as in configchange.Rows
	from, to string // YAML values, with the variables of editor.save; "" leaves the key out
	only     func(cell) bool
	with     settings      // both files have them
	also     func(*editor) // completes the edit
	// skips says that the edit is the choice to skip the backlog's event n2.
	skips bool
	// quiet says that the edit makes no difference to this backlog, so that `walferry doctor` need not report it.
	quiet bool
}

func on(broker string) func(cell) bool { return func(c cell) bool { return c.broker == broker } }

func streamsTo(broker string) func(cell) bool {
	return func(c cell) bool { return streams(c) && c.broker == broker }
}

const (
	noise       = "['$NAME.noise']"
	secondTable = "{table: second, topic: '$NAME.{aggregatetype}', order_column: seq}"
)

// changes has an edit for each outcome in configchange.Rows that is not harmless.
var changes = []change{
	{key: "databases", to: "partner"},
	{key: "databases", from: "partner", quiet: true},
	{key: "name", from: "$NAME", to: "new_$NAME"},
	{key: "slot", from: "$NAME", to: "new_$NAME", only: streams},
	{key: "publication", from: "p", to: "q", only: streams},
	{key: "source", from: "wal", to: "poll", only: streams},
	{key: "source", from: "poll", to: "wal", only: polls},
	{key: "dsn", from: "'$DSN'", to: "'$OTHER'", only: streams},
	{key: "outbox.progress.by", from: "snapshot", to: "boolean", only: polls},
	{key: "state.store", to: "postgres", only: on("nats")},
	{key: "sink.nats.checkpoint_bucket", to: "other", only: on("nats")},
	{key: "sink.nats.dead_letter_stream", to: "other", only: on("nats")},

	{key: "sink.file", to: "events", also: (*editor).leaveBroker},
	{key: "sink.webhook.url", from: "'$BROKER'", to: "'$SPARE'", only: on("webhook")},
	{key: "outbox.topic", from: "'$NAME.{aggregatetype}'", to: "'$NAME.new.{aggregatetype}'"},
	{key: "outbox.columns.aggregateid", to: "aggregatetype"},
	{key: "outbox.order_column", from: "seq", to: "created", only: streams},
	{key: "delivery", to: "exactly_once", only: streamsTo("kafka")},
	{key: "sink.nats.atomic_batches", to: "true", only: on("nats")},

	{key: "outbox.table", to: secondTable},
	{key: "outbox.table", from: secondTable},
	{key: "outbox.table", from: "outbox", to: "second"},
	{key: "messages.prefix", to: "m", only: streams},
	{key: "messages.prefix", from: "m", only: streams},
	{key: "ignore.prefixes", to: "[m]", only: streams, with: settings{"messages.prefix": "m"}, also: (*editor).leavePrefix, skips: true},
	{key: "ignore.tables", from: "[second]", only: streams},
	{key: "ignore.topics", to: noise, skips: true},
	{key: "ignore.topics", from: noise},
	{key: "outbox.allowed_topics", to: "['$NAME.order']"},
	{key: "skip_replicated", to: "true", only: streams},

	{key: "outbox.columns.payload", to: "body"},
	{key: "outbox.format", to: "cloudevents_binary"},
	{key: "outbox.headers", from: "{kind: aggregatetype}"},
	{key: "outbox.allow_null_key", from: "true"},
	{key: "outbox.park_keys", from: "true"},
	{key: "retain.max_bytes", to: "1GiB", only: streams},
	{key: "keep", to: "1h"},
}
