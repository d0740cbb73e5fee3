// Package fromdebezium translates the configuration of a Debezium connector into walferry's, for `walferry config from-debezium`.
package fromdebezium

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/walferry/walferry/internal/config"
)

// Input is what Debezium is configured with.
type Input struct {
	Connector []byte // a connector or a Debezium Server, as JSON, YAML, properties or variables
	Worker    []byte // the Kafka Connect worker, in one of these forms; may be nil
	Name      string // chooses one of several connectors; may be empty
	Brokers   string // if not empty, it replaces the brokers of these files

	Deployment string // if not empty, it replaces the name that is taken from the database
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
	usesTLS  bool              // for Kafka
	tolerant bool              // Debezium continues after an event that fails
	settings map[string]string // by their names in a connector of Kafka Connect; those of the producer begin with producer.
	names    map[string]string // for each setting that is not translated yet, its name in the file
	worker   settings
	examples map[string]string // for each environment variable that the result needs, a value with which it can be validated

	converters        settings // options of Debezium Server for all converters, below converter. and format.
	transformPrefixes []string // of the router's and the decoder's settings
}

// Import translates a configuration. It fails if walferry cannot do the connector's work.
func Import(in Input) (*Result, error) {
	im, err := read(in)
	if err != nil {
		return nil, err
	}
	switch class := im.take(connectorClass); {
	case strings.Contains(class, "${"):
		return nil, errors.New("connector.class is a placeholder: write its value instead")
	case strings.IndexAny(class, `"'`) == 0:
		return nil, errors.New("connector.class is in quotes, which are part of a value in Java properties: remove them from all values")
	case !isPostgres(class):
		return nil, errors.New("connector.class is not Debezium's PostgresConnector: walferry reads only Postgres")
	}
	if im.server && im.take("sink.type") != "kafka" {
		return nil, errors.New("debezium.sink.type is not kafka: walferry writes Debezium's records only to Kafka")
	}
	database, err := im.database(in.Deployment)
	if err != nil {
		return nil, err
	}
	kafka := im.kafka(in.Brokers)
	var root section
	root.set("delivery", im.delivery())
	root.set("databases", []yaml.MapSlice{yaml.MapSlice(database)})
	root.set("kafka", kafka)
	if err := im.validate(root); err != nil {
		return nil, err
	}
	// The certificates follow the validation, because their files may exist only where walferry will run.
	database.update("dsn", func(dsn any) any { return strings.TrimSpace(fmt.Sprint(dsn) + im.postgresTLS()) })
	if im.usesTLS {
		kafka.update("tls", func(any) any { return yaml.MapSlice(im.kafkaTLS()) })
	}
	if im.YAML, err = root.text(); err != nil {
		return nil, err
	}
	im.noteCleanUp()
	im.rest()
	if !im.server && im.worker == nil {
		im.notef("the worker's compression, size of records, certificates and exactly-once are not imported: name its file with --worker")
	}
	im.notef("no WAL is kept for replays. To keep some after the switch, add retain: {max_bytes: 1GiB, max_age: 24h} to the database, " +
		"and run `walferry init` and `walferry reload`")
	slices.Sort(im.Differences)
	im.Differences = slices.Compact(im.Differences) // an option may be for several converters
	if len(im.examples) > 0 {
		im.notef("set these environment variables for walferry: %s", strings.Join(slices.Sorted(maps.Keys(im.examples)), ", "))
	}
	return &im.Result, nil
}

func (im *importer) validate(root section) error {
	text, err := root.text()
	if err != nil {
		return err
	}
	if _, err := config.Parse("result", []byte(text), func(name string) (string, bool) {
		example, ok := im.examples[name]
		return example, ok
	}); err != nil {
		return errors.Join(errors.New("the settings do not give a valid configuration:"), err) //nolint:revive,staticcheck // the heading of a list
	}
	return nil
}

// section is a YAML mapping that keeps its order.
type section yaml.MapSlice

// set adds a key, unless the value is empty.
func (s *section) set(key string, value any) {
	if inner, ok := value.(section); ok {
		value = yaml.MapSlice(inner)
		if len(inner) == 0 {
			return
		}
	}
	if value != "" {
		*s = append(*s, yaml.MapItem{Key: key, Value: value})
	}
}

// update changes the value of a key, also in the sections that contain s.
func (s *section) update(key string, change func(any) any) {
	for i, item := range *s {
		if item.Key == key {
			(*s)[i].Value = change(item.Value)
		}
	}
}

// text returns s as a configuration file.
func (s *section) text() (string, error) {
	text, err := yaml.MarshalWithOptions(yaml.MapSlice(*s), yaml.IndentSequence(true))
	return "# Written by `walferry config from-debezium`. docs/guides/debezium.md has the next steps.\n" + string(text), err
}

func (im *importer) notef(format string, args ...any) {
	im.Notes = append(im.Notes, fmt.Sprintf(format, args...))
}

func (im *importer) differsf(format string, args ...any) {
	im.Differences = append(im.Differences, fmt.Sprintf(format, args...))
}

// name returns the name of the deployment. Its default must not change, because the checkpoint of an earlier import is stored under it.
func (im *importer) name(chosen string) string {
	if chosen != "" {
		return chosen
	}
	database := im.take("database.dbname")
	derived := regexp.MustCompile(`\$\{.*\}|[^a-z0-9_-]`).ReplaceAllString(strings.ToLower(database), "")
	name := cmp.Or(derived, "outbox")
	if derived == "" || strings.Contains(database, "${") {
		im.notef("the name %s is only a fallback, because database.dbname gives none. Each deployment that shares a Kafka needs a unique name: "+
			"choose one with --name before the first start", name)
	}
	return name
}

func (im *importer) database(name string) (db section, err error) {
	block, messages, err := im.block()
	if err != nil {
		return nil, err
	}
	db.set("name", im.name(name))
	db.set("dsn", im.dsn())
	db.set("password", im.value("database.password", "x"))
	slot, publication := im.slot()
	db.set("slot", slot)
	db.set("publication", publication)
	onPoison, traceColumn := im.onPoison(), im.traceColumn()
	sources := func(key string, names []string) (all []yaml.MapSlice) {
		for _, name := range names {
			source := section{{Key: key, Value: name}}
			if key == "table" {
				source.set("external", true)
				var columns section
				columns.set("tracecontext", traceColumn)
				source.set("columns", columns)
			}
			source.set("on_poison", onPoison)
			source.set("debezium", yaml.MapSlice(block))
			all = append(all, yaml.MapSlice(source))
		}
		return all
	}
	tables, err := im.tables(messages)
	if err != nil {
		return nil, err
	}
	if len(tables) > 0 {
		db.set("outbox", sources("table", tables))
	}
	if !messages {
		db.set("messages", map[string]string{"prefix": ""})
		return db, nil
	}
	prefixes, err := im.patterns("message.prefix.include.list", cmp.Or(im.take("message.prefix.include.list"), ".*"))
	db.set("messages", sources("prefix", prefixes))
	im.notef("logical messages are published only if they are transactional, and if their prefix matches in upper and lower case too")
	return db, err
}

// onPoison returns dead_letter if Debezium continues after an event that fails, and otherwise "".
func (im *importer) onPoison() (policy string) {
	for key, continues := range map[string][]string{"errors.tolerance": {"all"}, "event.processing.failure.handling.mode": {"warn", "skip", "ignore"}} {
		if slices.Contains(continues, strings.ToLower(im.settings[key])) {
			im.take(key)
			policy = config.DeadLetter
			im.tolerant = true
		}
	}
	return policy
}

// traceColumn returns the column that the router is told to take a row's trace from, or "".
func (im *importer) traceColumn() string {
	column := im.value(im.transformPrefixes[0]+"tracing.span.context.field", "x")
	if column != "" {
		im.notef("tracing.span.context.field became columns.tracecontext: remove that key if a table lacks that column, " +
			"which Debezium tolerates and walferry does not")
	}
	return column
}

// slot returns Debezium's slot and publication or, if walferry cannot read that slot, the names for new ones.
func (im *importer) slot() (slot, publication string) {
	const suffix, maxName = "_walferry", 63
	slot = cmp.Or(im.value("slot.name", "x"), "debezium")
	if strings.EqualFold(im.take("plugin.name"), "pgoutput") {
		return slot, cmp.Or(im.value("publication.name", "x"), "dbz_publication")
	}
	if !strings.Contains(slot, "${") {
		slot = slot[:min(len(slot), maxName-len(suffix))]
	}
	im.differsf("plugin.name is not pgoutput, so walferry cannot read Debezium's slot, and the file names a new one: " +
		`do not stop Debezium yet, but follow "The switch from decoderbufs" in docs/guides/debezium.md`)
	return slot + suffix, slot + suffix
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
		if value := im.value("database."+p[1], p[2]); value != "" {
			pairs = append(pairs, dsnPair(p[0], value))
		}
	}
	if mode := im.take("snapshot.mode"); mode != "no_data" && mode != "never" {
		im.notef("snapshot.mode: walferry continues where the slot stands; if Debezium has never run, `walferry init --backfill` publishes the existing rows")
	}
	return strings.Join(pairs, " ")
}

func dsnPair(key, value string) string {
	if strings.ContainsAny(value, " \t\n'\\$") {
		return key + "='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
	}
	return key + "=" + value
}
