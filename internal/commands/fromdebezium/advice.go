package fromdebezium

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
)

// advice is what to say about a setting without an equivalent.
type advice struct {
	keys     string // patterns for decode.Match, with spaces between them
	harmless string // a regular expression for the values with which Debezium does what walferry does
	differs  bool
	text     string
}

// advices has the options of Debezium 3.6, Kafka Connect 4.3 and their converters that may shape records or topics. The first that matches
// counts. It ends with whole families, so that an unknown option of a converter, a transform or a topic is a difference too.
func (im *importer) advices() []advice {
	several := strings.ContainsAny(im.settings[tableList]+im.settings["table.whitelist"], ",|*+[")
	transforms := ""
	for _, prefix := range im.transformPrefixes {
		if prefix != "" {
			transforms += " " + prefix + "*"
		}
	}
	return []advice{
		{"%*.debezium.*", "", true, "profiles are not imported: if this one is active, write the setting without it"},
		{elsewhere, "", true, "the variables from there are not read: give the import all variables of the container, as `env` prints them in it"},
		{"quarkus:quarkus.debezium.*", "", true, "walferry does not read it: if your version of Debezium Server does, write it below debezium.source"},
		{
			"quarkus:*converter* quarkus:*transforms* quarkus:debezium.topic.* quarkus:topic.*", "", true,
			"Debezium Server ignores it, because it is not below debezium.source, .format or .transforms; so does walferry",
		},
		{
			"ignored:producer.*", "", false,
			"Kafka Connect ignores it in a connector, because it is not below producer.override; so does walferry. Give the worker's settings with --worker",
		},
		// These change nothing in what the router writes, or are reported with the setting that uses them.
		{"tombstones.on.delete message.key.columns predicates predicates.* topic.cache.size *.schemas.cache.size *.plugin.version " +
			"*.converter.converter.type *.delegate.converter.type.* *tracing.operation.name", ".*", false, ""},

		{"time.precision.mode", "adaptive", true, "walferry writes times as with adaptive; it matters if a key, header or envelope has one"},
		{"interval.handling.mode", "numeric", true, "walferry writes intervals as with numeric"},
		{"hstore.handling.mode include.unknown.datatypes", "false", true, "walferry sends rare types as Postgres prints them"},
		{"*.name.adjustment.mode", "none", true, "walferry does not change the names of fields and schemas"},
		{"*.empty.array.behavior", "ignore", true, "walferry drops empty arrays from an expanded payload"},
		{"column.* converters post.processors datatype.propagate.* sanitize.field.names", "false", true, "walferry does not filter, mask or convert columns"},
		{"*.exclude.list *.blacklist", "", true, "walferry excludes nothing: name only the tables and prefixes that you want"},
		{"skipped.operations", `none|[udt, ]*`, true, "walferry publishes every insert"},
		{"slot.stream.params database.initial.statements", "", true, "walferry does not pass it to Postgres; it matters if it filters or formats rows"},
		{
			"producer.partitioner.* producer.interceptor.* producer.*serializer* sourceinfo.struct.maker", "", true,
			"walferry runs no Java classes, and hashes keys as kafka.partitioner says",
		},
		{"slot.drop.on.stop", "false", true, "turn it off before you stop Debezium, or the slot and its events are lost"},
		{"provide.transaction.metadata", "false", true, "walferry writes no topic of transactions"},
		{"notification.sink.topic.name", "", true, "walferry writes no topic of notifications"},
		{"transforms.*.predicate", "", several, "walferry takes every listed table as an outbox, and publishes no changes of the others: remove them"},
		{"transforms.*.negate", "false", true, "walferry routes the rows of all listed tables, whatever the predicate says"},

		{"*tracing.span.context.field", "", false, "to pass traces on, name the column in columns.tracecontext"},
		{"*tracing.span.context.format", "properties|json", false, "columns.tracecontext reads a trace as Java properties or as JSON"},
		{"*tracing.with.context.field.only", "", false, "walferry makes no spans; columns.tracecontext passes on the trace of a row"},
		{
			"errors.tolerance event.processing.failure.handling.mode", "none|fail", false,
			"walferry skips no event: it halts, or with on_poison: dead_letter moves the event to a topic",
		},
		{"heartbeat.* topic.heartbeat.*", "0", false, "walferry advances an idle slot without heartbeats, and writes no topic of them"},
		{
			"signal.data.collection snapshot.select.statement.overrides* snapshot.include.collection.list", "", false,
			"walferry takes no snapshots: `walferry init --backfill` and `walferry replay` publish old rows",
		},
		{"*.value.placeholder", "", false, "only updates have such values, and walferry publishes inserts"},
		{"publish.via.partition.root", "true", false, "list a partitioned table by its own name, not by those of its partitions"},
		{"database.sslrootcert database.sslcert database.sslkey database.sslfactory", "", false, "walferry reads only unencrypted PEM files: convert it, and add sslrootcert, sslcert or sslkey to the dsn"},
		{
			"producer.ssl.*.location producer.ssl.*.certificate*", "", false,
			"only the paths of unencrypted PEM files are imported: give kafka.tls a ca_file, cert_file and key_file. " +
				"docs/guides/kafka.md#convert-a-keystore converts Java's files",
		},
		{"producer.max.request.size", "", false, "its value cannot be imported: set kafka.max_record to that size, or an event above 1020 KiB halts the bridge"},

		{"*.converter" + overridden, "", true, "Debezium's image ignores it, and goes by KEY_CONVERTER and VALUE_CONVERTER, or JSON without them; so does walferry"},
		{"*.decimal.format", "base64", true, "walferry writes decimals in base64"},
		{"*.converter.encoding *.converter.*.encoding", "utf-?8", true, "walferry writes UTF-8"},
		{"*.converter.replace.null.with.default", "false", true, "walferry sends NULL, not the default of its column"},
		{"value.converter.delegate.converter.type", "", false, "walferry has no delegate: it sends a payload that is no bytea as its text"},
		{"key.converter.* value.converter.* header.converter.*", "", true, "walferry's converters do not have this option"},
		{transforms, "", true, "the transform has no such option in Debezium 3.6, and walferry ignores it"},
		{"topic.creation.enable", "true", false, "walferry creates no topics either, and does not let the brokers do so: `walferry doctor` names those that it needs"},
		{"topic.creation.*", "", true, "walferry has no such option, so it creates no topics: create them yourself, also those that `walferry doctor` names"},
		{"topic.naming.strategy", `io\.debezium\.schema\.SchemaTopicNamingStrategy`, true, "walferry names topics and schemas as the default strategy does"},
		{"topic.*", "", true, "walferry names topics by the router's options only"},
	}
}

var salt = regexp.MustCompile(`(?is)[._]with[._]salt[._].*`)

// shown returns the name of a setting without the secret that the name of a column's mask ends in.
func shown(name string) string { return salt.ReplaceAllString(name, "") }

// rest reports the settings that were not translated.
func (im *importer) rest() {
	all := im.advices()
	for _, key := range slices.Sorted(maps.Keys(im.names)) {
		i := slices.IndexFunc(all, func(a advice) bool {
			return slices.ContainsFunc(strings.Fields(a.keys), func(pattern string) bool { return decode.Match(pattern, key) })
		})
		switch name := shown(im.names[key]); {
		case im.settings[key] == "": // it may be the rest of a secret that was broken over two lines
		case i < 0:
			im.Unused = append(im.Unused, name)
		case regexp.MustCompile(`(?is)^(?:` + all[i].harmless + `)$`).MatchString(im.settings[key]):
		case all[i].differs:
			im.differsf("%s: %s", name, all[i].text)
		default:
			im.notef("%s: %s", name, all[i].text)
		}
	}
}
