package config

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const (
	toKafka   = "kafka: {brokers: 'localhost:9092'}"
	toWebhook = "sink: {webhook: {url: 'http://localhost/a', secret: whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA}}"
	toNATS    = "sink: {nats: {url: 'nats://localhost'}}"
)

// entriesFile returns a file whose first lines are "databases:" and an entry for each text, named a, b and so on. Unless a text has a source,
// the entry reads the table outbox with a slot.
func entriesFile(top string, entries ...string) string {
	file := "databases:\n"
	for i, keys := range entries {
		name := string(rune('a' + i))
		if !strings.Contains(keys, "source:") {
			keys = "slot: " + name + ", publication: p, " + keys
		}
		if !strings.Contains(keys, "outbox:") {
			keys = "outbox: [{table: outbox}], " + keys
		}
		file += fmt.Sprintf("- {name: %s, dsn: 'postgres://u@localhost/shop', %s}\n", name, keys)
	}
	return file + top + "\n"
}

func TestSectionMeansTheSameInAnEntryAsAtTheTop(t *testing.T) {
	hermetic(t)
	covered := map[string]bool{}
	for _, sections := range [][]string{
		{toKafka},
		{"kafka: {brokers: 'other:9092', compression: zstd}", "delivery: exactly_once", "checkpoint: {topic: own, interval: 2s}"},
		{toKafka, "state: {store: postgres, dsn: 'postgres://u@localhost/state'}"},
		{toWebhook},
		{"sink: {max_record: 2KiB, webhook: [{url: 'http://localhost/a', secret: whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA}]}"},
		{toNATS},
		{"sink: {rabbitmq: {url: 'amqp://u@localhost'}}"},
		{"sink: {file: events}", "state: {store: postgres}"},
	} {
		atTop := parse(t, entriesFile(strings.Join(sections, "\n"), ""))
		inEntry := parse(t, entriesFile("kafka: {brokers: 'top:9092', linger: 1s, max_record: 4KiB}", strings.Join(sections, ", "), ""))
		got := Alone(inEntry, inEntry.Databases[0])
		if want := Alone(atTop, atTop.Databases[0]); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: an entry differs in %v", sections, Changed(got, want))
		}
		if got, want := Fingerprint(inEntry, inEntry.Databases[0]), Fingerprint(atTop, atTop.Databases[0]); got != want {
			t.Errorf("%s: got the fingerprint %s, want %s", sections, got, want)
		}
		if other := For(inEntry, inEntry.Databases[1]); !other.Sink.IsKafka() || other.Kafka.Brokers[0] != "top:9092" || other.Checkpoint.Topic != "walferry.checkpoints" {
			t.Errorf("%s changes the other entry: %+v", sections, other)
		}
		covered[SinkKey(got.Sink)] = true
	}
	if len(covered) < 5 {
		t.Errorf("got only the destinations %v", covered)
	}
}

func TestEntryTakesTheSectionsThatItLacks(t *testing.T) {
	hermetic(t)
	cfg := parse(t, entriesFile(toKafka+"\ncheckpoint: {topic: mine, interval: 3s}", toWebhook, "delivery: exactly_once", "state: {store: postgres}"))
	var got []string
	for _, db := range cfg.Databases {
		c := For(cfg, db)
		got = append(got, fmt.Sprintf("%s %s %q %q %s", SinkKey(c.Sink), c.Delivery, c.State.Store, c.Checkpoint.Topic, c.Checkpoint.Interval))
	}
	want := []string{`webhook at_least_once "postgres" "" 3s`, `kafka exactly_once "" "mine" 3s`, `kafka at_least_once "postgres" "" 3s`}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	cfg = parse(t, entriesFile(toWebhook, "", toKafka))
	if got := For(cfg, cfg.Databases[1]); got.State.Store != "" || got.Checkpoint.Topic == "" {
		t.Errorf("Kafka has got the store that the file's webhook implies: %+v", got)
	}
}

// The value is that of release 0.4.0.
func TestFingerprintOfAnEarlierFileStays(t *testing.T) {
	hermetic(t)
	cfg := parse(t, entriesFile(toKafka, "", ""))
	if got, want := Fingerprint(cfg, cfg.Databases[1]), "b3fcea26"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestErrorsOfEntries(t *testing.T) {
	polls := func(progress string) string {
		return "source: poll, outbox: [{table: outbox, progress: {" + progress + "}}], "
	}
	const marks = "databases[0].outbox[0].progress.by must be snapshot, because database b reads table public.outbox too"
	for name, c := range map[string]struct {
		file string
		line int
		want string // the beginning of the first error; "" for none
	}{
		"no destination at the top":   {entriesFile("", toKafka, toWebhook), 0, ""},
		"an entry without any":        {entriesFile("", toKafka, ""), 1, "kafka.brokers is required"},
		"an empty section":            {entriesFile(toKafka, "", "sink: "), 3, "databases[1].kafka.brokers is required"},
		"nothing is merged":           {entriesFile(toKafka, "", "kafka: {linger: 1s}"), 3, "databases[1].kafka.brokers is required"},
		"two destinations":            {entriesFile("", toKafka+", "+toNATS), 2, "databases[0].sink.nats must not be set together with kafka.brokers"},
		"an unknown key":              {entriesFile("", "kafka: {broker: 'a:1'}"), 2, "databases[0].kafka.brokers is required"},
		"a key of Kafka's client":     {entriesFile("", "kafka: {linger: 1s}, "+toNATS), 2, "databases[0].kafka.linger must be left out with sink.nats"},
		"a shared key":                {entriesFile("", "sink: {max_record: 1, nats: {url: x}}"), 2, `databases[0].sink.max_record must be from 1KiB to 64MiB, not "1"`},
		"an endpoint in a list":       {entriesFile("", "sink: {webhook: [{url: 'http://localhost'}]}"), 2, "databases[0].sink.webhook[0].secret is required"},
		"a file that cannot be read":  {entriesFile("", "sink: {nats: {url: x, token_file: /nowhere}}"), 2, "databases[0].sink.nats.token_file names a file"},
		"the DSN of a store":          {entriesFile(toKafka, "state: {store: postgres, dsn: 'postgres://a:b/'}"), 2, "databases[0].state.dsn "},
		"a checkpoint topic":          {entriesFile("", toNATS+", checkpoint: {topic: t}"), 2, "databases[0].checkpoint.topic must be left out with sink.nats"},
		"an option of a table":        {entriesFile(toKafka, "outbox: [{table: t, columns: {partition: p}}], "+toWebhook), 2, "databases[0].outbox[0].columns.partition must be left out"},
		"an option that needs state":  {entriesFile(toKafka, "keep: 1h, sink: {file: '-'}"), 2, "databases[0].keep needs state.store"},
		"exactly_once is not dropped": {entriesFile(toKafka+"\ndelivery: exactly_once", "", toWebhook), 5, "delivery must be left out with sink.webhook: the endpoint cannot commit events and checkpoints together (for databases[1], which may have its own delivery)"},
		"its own delivery":            {entriesFile(toKafka+"\ndelivery: exactly_once", "", "delivery: at_least_once, "+toWebhook), 0, ""},

		"a file for each":           {entriesFile("sink: {file: a}", "", "sink: {file: b}"), 0, ""},
		"one file":                  {entriesFile("sink: {file: a}", "", "sink: {file: ./a}"), 3, "databases[1].sink.file must not be the file of databases[0]"},
		"letters among checkpoints": {entriesFile(toKafka, "", "checkpoint: {topic: walferry.dead-letters}, kafka: {brokers: 'localhost:9092', dead_letter_topic: d}"), 2, "databases[0] must not write to topic"},
		"events among checkpoints":  {entriesFile(toKafka, "outbox: [{table: t, topic: x}]", "checkpoint: {topic: x}"), 2, `databases[0] must not write to topic "x", which is the checkpoint.topic of databases[1]`},
		"another cluster":           {entriesFile(toKafka, "outbox: [{table: t, topic: x}]", "checkpoint: {topic: x}, kafka: {brokers: 'b:1'}"), 0, ""},

		"snapshots and a slot":   {entriesFile(toKafka, polls(""), polls("")+toWebhook, toNATS), 0, ""},
		"marks and a slot":       {entriesFile(toKafka, polls("by: status"), toWebhook), 2, marks},
		"marks and a pattern":    {entriesFile(toKafka, polls("by: status"), "outbox: [{table: 'public.out*'}], "+toWebhook), 2, marks},
		"marks for each":         {entriesFile(toKafka, polls("by: status"), polls("by: boolean")+toWebhook), 2, marks},
		"deletes and a snapshot": {entriesFile(toKafka, polls("by: delete")+toWebhook, polls("")), 2, marks},
		"an earlier file":        {entriesFile(toKafka, polls("by: status"), ""), 0, ""},
		"marks in another table": {entriesFile(toKafka, polls("by: status"), "outbox: [{table: other}], "+toWebhook), 0, ""},
		"marks in another database": {
			strings.Replace(entriesFile(toKafka, polls("by: status"), polls("by: status")+toWebhook), "/shop", "/other", 1), 0, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := errorsOf(t, c.file)
			place, message, _ := strings.Cut(got, ": ")
			isExpected := strings.HasPrefix(place, fmt.Sprintf("w.yaml:%d:", c.line)) && strings.HasPrefix(message, c.want)
			if c.want == "" && got != "" || c.want != "" && !isExpected {
				t.Errorf("got %q, want %q on line %d", got, c.want, c.line)
			}
		})
	}
}

func TestWarningsOfEntries(t *testing.T) {
	hermetic(t)
	const insecure = "kafka: {brokers: 'localhost:9092', tls: {enabled: true, insecure_skip_verify: true}}"
	for file, want := range map[string]string{
		entriesFile(toKafka, toWebhook):                          "kafka has no effect: each entry of databases replaces it",
		entriesFile(toKafka, "keep: 1h", "keep: 7d, "+toWebhook): "databases[1].keep has no effect on table public.outbox, whose rows database a deletes sooner",
		entriesFile("", insecure):                                "databases[0].kafka.tls.insecure_skip_verify is true",
		entriesFile(insecure, "", "delivery: exactly_once"):      ": kafka.tls.insecure_skip_verify is true",
	} {
		isOfTwins := func(warning string) bool { return strings.Contains(warning, "arrive twice") } // the last file has such entries
		if got := slices.DeleteFunc(parse(t, file).Warnings(), isOfTwins); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("got %q, want only %q", got, want)
		}
	}
}

func TestSecretsOfAnEntryAreNeverShown(t *testing.T) {
	hermetic(t)
	const planted = "pl4nted"
	cfg := parse(t, entriesFile("",
		"kafka: {brokers: 'localhost:9092', sasl: {mechanism: PLAIN, username: u, password: "+planted+"}}",
		"sink: {nats: {url: 'nats://u:"+planted+"@localhost'}}, state: {store: postgres, dsn: 'postgres://u:"+planted+"@localhost/d'}"))
	for _, db := range cfg.Databases {
		encoded, err := json.Marshal(db)
		if shown := fmt.Sprintf("%+v %#v %s", db, For(cfg, db), encoded); err != nil || strings.Contains(shown, planted) {
			t.Errorf("got %v and %s", err, shown)
		}
	}
}
