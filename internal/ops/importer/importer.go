// Package importer translates the configuration of a Debezium connector into walferry's, for `walferry config from-debezium`.
package importer

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
)

// Input is what Debezium is configured with.
type Input struct {
	Connector []byte // a connector as JSON or as properties, or application.properties of Debezium Server
	Worker    []byte // properties of the Kafka Connect worker; may be empty
	Brokers   string // if not empty, it replaces the brokers of these files
}

// Result is a valid configuration, and what the user must know about it. Only YAML may hold secrets.
type Result struct {
	YAML        string
	Differences []string // settings without an equivalent that may change which records are written, or their bytes
	Notes       []string
	Unused      []string // names of the other settings without an equivalent
}

type importer struct {
	Result
	server   bool
	settings map[string]string // by their names in a connector of Kafka Connect; those of the producer begin with producer.
	names    map[string]string // for each setting that is not translated yet, its name in the file
	worker   map[string]string
	examples map[string]string // for each environment variable that the result needs, a value with which it can be validated
}

// Import translates a configuration. It fails if walferry cannot do the connector's work.
func Import(in Input) (*Result, error) {
	im, err := read(in)
	if err != nil {
		return nil, err
	}
	if !strings.HasSuffix(im.take("connector.class"), "PostgresConnector") {
		return nil, errors.New("connector.class is not Debezium's PostgresConnector: walferry reads only Postgres")
	}
	if im.server && im.take("sink.type") != "kafka" {
		return nil, errors.New("debezium.sink.type is not kafka: walferry writes Debezium's records only to Kafka")
	}
	database, err := im.database()
	if err != nil {
		return nil, err
	}
	var root section
	root.set("databases", []yaml.MapSlice{yaml.MapSlice(database)})
	root.set("kafka", im.kafka(in.Brokers))
	im.rest()
	text, err := yaml.MarshalWithOptions(yaml.MapSlice(root), yaml.IndentSequence(true))
	if err != nil {
		return nil, err
	}
	im.YAML = "# Written by `walferry config from-debezium`. docs/debezium.md has the next steps.\n" + string(text)
	if _, err := config.Parse("result", []byte(im.YAML), func(name string) (string, bool) {
		example, ok := im.examples[name]
		return example, ok
	}); err != nil {
		return nil, errors.Join(errors.New("the settings do not give a valid configuration:"), err) //nolint:revive,staticcheck // the heading of a list
	}
	if len(im.examples) > 0 {
		im.notef("set these environment variables for walferry: %s", strings.Join(slices.Sorted(maps.Keys(im.examples)), ", "))
	}
	return &im.Result, nil
}

// section is a YAML mapping that keeps its order.
type section yaml.MapSlice

// set adds a key, unless the value is empty.
func (s *section) set(key string, value any) {
	if inner, ok := value.(section); ok {
		if value = yaml.MapSlice(inner); len(inner) == 0 {
			return
		}
	}
	if value != "" {
		*s = append(*s, yaml.MapItem{Key: key, Value: value})
	}
}

func (im *importer) notef(format string, args ...any) {
	im.Notes = append(im.Notes, fmt.Sprintf(format, args...))
}

func (im *importer) differsf(format string, args ...any) {
	im.Differences = append(im.Differences, fmt.Sprintf(format, args...))
}

func (im *importer) database() (db section, err error) {
	block, messages, err := im.block()
	if err != nil {
		return nil, err
	}
	name := regexp.MustCompile(`\$\{.*\}|[^a-z0-9_-]`).ReplaceAllString(strings.ToLower(im.take("database.dbname")), "")
	db.set("name", cmp.Or(name, "outbox"))
	db.set("dsn", im.dsn())
	db.set("password", im.value("database.password", "x"))
	db.set("slot", cmp.Or(im.value("slot.name", "x"), "debezium"))
	db.set("publication", cmp.Or(im.value("publication.name", "x"), "dbz_publication"))
	sources := func(key string, names []string) (all []yaml.MapSlice) {
		for _, name := range names {
			all = append(all, yaml.MapSlice{{Key: key, Value: name}, {Key: "debezium", Value: yaml.MapSlice(block)}})
		}
		return all
	}
	tables, err := im.tables()
	if err != nil {
		return nil, err
	}
	if db.set("outbox", sources("table", tables)); !messages {
		db.set("messages", map[string]string{"prefix": ""})
		return db, nil
	}
	prefixes, err := im.patterns("message.prefix.include.list", cmp.Or(im.take("message.prefix.include.list"), ".*"))
	db.set("messages", sources("prefix", prefixes))
	im.notef("logical messages are published only if they are transactional, and if their prefix matches in upper and lower case too")
	return db, err
}

func (im *importer) dsn() string {
	var pairs []string
	for _, p := range [][3]string{
		{"host", "hostname", "x"},
		{"port", "port", "5432"},
		{"dbname", "dbname", "x"},
		{"user", "user", "x"},
		{"sslmode", "sslmode", "require"},
	} {
		if value := im.value("database."+p[1], p[2]); strings.ContainsAny(value, " \t\n'\\$") {
			pairs = append(pairs, p[0]+"='"+strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value)+"'")
		} else if value != "" {
			pairs = append(pairs, p[0]+"="+value)
		}
	}
	if im.take("plugin.name") != "pgoutput" {
		im.differsf("plugin.name is not pgoutput, so walferry cannot use Debezium's slot: name a new slot, and run `walferry init` before you stop Debezium")
	}
	if mode := im.take("snapshot.mode"); mode != "no_data" && mode != "never" {
		im.notef("snapshot.mode: walferry continues where the slot stands; for a new slot, `walferry init --backfill` publishes the existing rows")
	}
	return strings.Join(pairs, " ")
}

var jaasOption = regexp.MustCompile(`\b(username|password)\s*=\s*(?:"([^"\\]*)"|'([^'\\]*)')`)

func (im *importer) kafka(brokers string) (kafka section) {
	own := im.take("producer.bootstrap.servers")
	kafka.set("brokers", im.expand("kafka.brokers", cmp.Or(brokers, own, "${KAFKA_BROKERS}"), "x:9092"))
	kafka = append(kafka, yaml.MapItem{Key: "position_header", Value: ""})
	kafka.set("compression", im.value("producer.compression.type", "lz4"))
	var topics, sasl section
	for _, key := range []string{"partitions", "replication.factor"} {
		if value := im.value("topic.creation.default."+key, "1"); value != "-1" {
			topics.set(strings.ReplaceAll(key, ".", "_"), value)
		}
	}
	kafka.set("topics", topics)
	protocol := strings.ToUpper(im.take("producer.security.protocol"))
	if strings.Contains(protocol, "$") {
		im.differsf("security.protocol is a placeholder: set kafka.tls and kafka.sasl yourself")
		return kafka
	}
	kafka.set("tls", map[string]bool{"enabled": strings.HasSuffix(protocol, "SSL")})
	switch mechanism := im.take("producer.sasl.mechanism"); {
	case !strings.HasPrefix(protocol, "SASL"):
	case mechanism == "PLAIN" || strings.HasPrefix(mechanism, "SCRAM-"):
		login := map[string]string{}
		for _, option := range jaasOption.FindAllStringSubmatch(im.take("producer.sasl.jaas.config"), -1) {
			login[option[1]] = option[2] + option[3]
		}
		sasl.set("mechanism", mechanism)
		for _, key := range []string{"username", "password"} {
			sasl.set(key, im.expand("kafka."+key, cmp.Or(login[key], "${KAFKA_"+strings.ToUpper(key)+"}"), "x"))
		}
	default:
		im.differsf("sasl.mechanism is neither PLAIN nor SCRAM: set kafka.sasl yourself")
	}
	kafka.set("sasl", sasl)
	return kafka
}

// advice is what to say about a setting without an equivalent.
type advice struct {
	keys     string // patterns for decode.Match, with spaces between them
	harmless string // the value with which Debezium does what walferry does
	differs  bool
	text     string
}

// advices takes whether the connector may read several tables.
func advices(several bool) []advice {
	return []advice{
		{"time.precision.mode", "adaptive", true, "walferry writes times as with adaptive; it matters if a key, header or envelope has one"},
		{"interval.handling.mode", "numeric", true, "walferry writes intervals as with numeric"},
		{"*.name.adjustment.mode", "none", true, "walferry does not change the names of fields and schemas"},
		{"*.empty.array.behavior", "ignore", true, "walferry drops empty arrays from an expanded payload"},
		{"*.decimal.format", "base64", true, "walferry writes decimals in base64"},
		{"column.* converters post.processors datatype.propagate.* sanitize.field.names", "", true, "walferry does not filter, mask or convert columns"},
		{"*.exclude.list *.blacklist", "", true, "walferry excludes nothing: name only the tables and prefixes that you want"},
		{"producer.partitioner.* producer.interceptor.*", "", true, "walferry runs no Java classes, and hashes keys as kafka.partitioner says"},
		{"slot.drop.on.stop", "false", true, "turn it off before you stop Debezium, or the slot and its events are lost"},
		{"provide.transaction.metadata", "false", true, "walferry writes no topic of transactions"},
		{"%*.debezium.*", "", true, "profiles are not imported: if this one is active, write the setting without it"},
		{"transforms.*.predicate", "", several, "walferry takes every listed table as an outbox, and publishes no changes of the others: remove them"},
		{"*.delegate.converter.type", "", false, "walferry has no delegate: it sends a column that is no bytea as its text"},
		{"*tracing.span.context.field", "", false, "to pass traces on, name the column in columns.tracecontext"},
		{"errors.tolerance", "none", false, "walferry skips no event: it halts, or with on_poison: dead_letter moves the event to a topic"},
		{"exactly.once.support", "", false, "set delivery: exactly_once"},
		{"heartbeat.interval.ms", "0", false, "walferry advances an idle slot without heartbeats, and writes no topic of them"},
		{"database.ssl*", "", false, "add sslrootcert, sslcert and sslkey to the dsn, as PEM files"},
		{"producer.ssl.*.location", "", false, "give certificates and keys to kafka.tls, as PEM files"},
		{"producer.max.request.size", "", false, "set kafka.max_record"},
	}
}

// rest reports the settings that were not translated.
func (im *importer) rest() {
	all := advices(strings.ContainsAny(im.settings["table.include.list"]+im.settings["table.whitelist"], ",|*+["))
	for _, key := range slices.Sorted(maps.Keys(im.names)) {
		i := slices.IndexFunc(all, func(a advice) bool {
			return slices.ContainsFunc(strings.Fields(a.keys), func(pattern string) bool { return decode.Match(pattern, key) })
		})
		name, _, _ := strings.Cut(im.names[key], ".with.salt.") // the name of a column's mask ends in a secret
		switch {
		case im.settings[key] == "": // it may be the rest of a secret that was broken over two lines
		case i < 0:
			im.Unused = append(im.Unused, name)
		case strings.EqualFold(im.settings[key], all[i].harmless):
		case all[i].differs:
			im.differsf("%s: %s", name, all[i].text)
		default:
			im.notef("%s: %s", name, all[i].text)
		}
	}
}
