package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/route"
)

const (
	lower  = "abcdefghijklmnopqrstuvwxyz"
	digits = "0123456789"

	eventIDHeader = "id" // the Kafka header that always carries the event's ID

	columnName = "be a column name of 1 to 63 bytes"
	topicName  = "a topic name of 1 to 249 of a-z, A-Z, 0-9, '.', _ and -, without __ at its start"

	maxIdentifier = 63 // maximum length of a Postgres identifier, in bytes
	maxLinger     = time.Minute
	minInterval   = 100 * time.Millisecond
	maxInterval   = time.Minute
	minRecord     = Size(1 << 10)
	maxRecord     = Size(64 << 20)
	minRetained   = time.Minute
	maxRetained   = 30 * 24 * time.Hour
	bufferRecords = 4 // kafka.max_buffered must hold at least this many Kafka records of the maximum size
)

// validator checks a bound Config. It leaves routing and each broker to their own rules.
type validator struct{ *document }

// validate checks the configuration rules that field types cannot express. It also adds the schema public to unqualified table names.
func (d validator) validate(c *Config) {
	d.unusedSections(c)
	written := *c
	var plain, own []int
	for i, db := range c.Databases {
		if HasOwnSections(db) {
			own = append(own, i)
		} else {
			plain = append(plain, i)
		}
	}
	if plain != nil || own == nil {
		d.destination(c, plain)
	}
	for _, i := range own {
		if len(d.errs) == maxErrors {
			return
		}
		d.ownDestination(&written, i)
	}
	d.connections(c)
	d.sharedFiles(c)
	d.sharedTopics(c)
	d.sharedMarks(c)
	d.sharedKeep(c)
	d.sharedEvents(c)
	d.must(IsListen(c.Admin.Listen), "admin.listen", `be host:port such as 127.0.0.1:9400, or "" to turn it off`)
}

// destination checks where c publishes and keeps its state, and that the entries with these indexes fit that.
func (d validator) destination(c *Config, entries []int) {
	d.unused = d.only != "" && !slices.ContainsFunc(entries, func(i int) bool { return c.Databases[i].Name == d.only })
	defer func() { d.unused = false }()
	d.sink(c)
	for _, kind := range c.Sink.kinds() {
		kind.rules(d.document).check(c)
	}
	d.state(c)
	for _, i := range entries {
		path, db := entryPath(i), &c.Databases[i]
		d.database(path, c, db)
		d.retain(path+".retain", c, db)
		d.upkeep(path, c, db)
	}
	kafkaRules(d).kafka(&c.Kafka)
	_, hasCodec := d.nodes["kafka.compression"]
	c.Kafka.compressionUnset = !hasCodec
	d.must(isTopic(c.Kafka.DeadLetterTopic), "kafka.dead_letter_topic", "be "+topicName)
	if c.Kafka.DeadLetterTopic == c.Checkpoint.Topic && c.Checkpoint.Topic != "" {
		d.errorf("kafka.dead_letter_topic", "must differ from checkpoint.topic")
	}
	d.checkpoint(c, entries)
}

// must returns ok, and reports an error if ok is false. format completes the message "<path> must ...".
func (d *document) must(ok bool, path, format string, args ...any) bool {
	if !ok {
		d.errorf(path, "must "+format+", not %s", append(args, d.quote(path))...)
	}
	return ok
}

// mustName is must for a rule about a name in Postgres. If the name has a control character, it reports that instead of the rule.
func (d *document) mustName(ok bool, name, path, rule string) {
	if strings.ContainsFunc(name, unicode.IsControl) {
		rule = "be a name without control characters"
	}
	d.must(ok, path, "%s", rule)
}

func (d validator) database(path string, c *Config, db *Database) {
	d.must(IsEntryName(db.Name), path+".name", "be 1 to 63 of a-z, 0-9, _ and -")
	d.source(path, c, db)
	routingRules(d).outboxes(path+".outbox", c, db)
	routingRules(d).messages(path, c, db)
	routingRules(d).ignore(path+".ignore", c, db)
}

// connection checks the connection string of db and the files that it refers to. It returns the server's host:port, so that the caller can check that
// slot names are unique per server.
func (d validator) connection(path string, db *Database) string {
	if !d.oneOf(path, "dsn", db.DSN != "", "dsn_file", db.DSNFile != "") {
		return ""
	}
	if db.Password != "" && db.PasswordFile != "" {
		d.errorf(path+".password_file", "must not be set together with password")
	}
	config, warnings, err := db.checkedConnConfig()
	if e, ok := errors.AsType[*keyError](err); ok {
		if e.key != "password_file" || !d.excuses(e) {
			d.errorf(path+"."+e.key, "%v", e.err)
		}
		return ""
	}
	key := ".dsn"
	if db.DSNFile != "" {
		key = ".dsn_file"
	}
	for _, text := range warnings {
		d.warnf(path+key, "%s", text)
	}
	return fmt.Sprintf("%s:%d", strings.ToLower(config.Host), config.Port)
}

func (d routingRules) table(path string, outbox *Outbox) {
	schema, table, ok := input.Table(outbox.Table)
	d.mustName(ok && isIdentifier(schema) && isIdentifier(table), outbox.Table, path, "be schema.table such as public.outbox, each part 1 to 63 bytes")
	outbox.Table = schema + "." + table
}

func (d *document) header(path, name string) {
	if name == eventIDHeader {
		d.errorf(path, "must not be %q: that header carries the event's id", eventIDHeader)
	}
}

func (d kafkaRules) kafka(k *Kafka) {
	loopback := true
	for i, broker := range k.Brokers {
		host, port, err := net.SplitHostPort(broker)
		d.must(err == nil && host != "" && port != "0" && isPort(port), fmt.Sprintf("kafka.brokers[%d]", i), "be host:port such as 127.0.0.1:9092")
		loopback = loopback && isLoopback(host)
	}
	d.must(k.Linger <= maxLinger, "kafka.linger", "be at most %v", maxLinger)
	d.must(minRecord <= k.MaxRecord && k.MaxRecord <= maxRecord, "kafka.max_record", "be from %v to %v", minRecord, maxRecord)
	if k.MaxRecord <= maxRecord && k.MaxBuffered/bufferRecords < k.MaxRecord {
		d.errorf("kafka.max_buffered", "must be at least %d times max_record, that is %v", bufferRecords, bufferRecords*k.MaxRecord)
	}
	d.requests(k)
	d.header("kafka.position_header", k.PositionHeader)
	d.tls(&k.TLS)
	d.sasl(&k.SASL)
	d.mskIAM(k, loopback)
	d.registry(&k.SchemaRegistry)
	if k.SASL.Mechanism == OAuthBearer && !k.TLS.Enabled && !loopback {
		d.warnf("kafka.sasl.mechanism", "is OAUTHBEARER without TLS: the token travels in clear text; enable kafka.tls")
	}
	if k.SASL.Mechanism == "PLAIN" && !k.TLS.Enabled && !loopback {
		d.warnf("kafka.sasl.mechanism", "is PLAIN without TLS: the password travels in clear text; enable kafka.tls or use SCRAM-SHA-512")
	}
}

func (d validator) checkpoint(c *Config, entries []int) {
	unnoticed, repeats := "if events are skipped because the slot was recreated or moved", "; a crash of Postgres repeats more events"
	readsSlot := slices.ContainsFunc(entries, func(i int) bool { return !c.Databases[i].Polls() })
	if !readsSlot {
		unnoticed, repeats = "if the database is restored from a physical backup", ""
	}
	switch {
	case c.State.Store != "":
	case c.Sink.File == "-": // standard output is for a trial
		return
	case readsSlot && IsFile(c.Sink.File): // its checkpoint is beside it
		return
	case c.Sink.File != "":
		d.warnf("sink.file", "has no checkpoints: walferry does not notice %s%s", unnoticed, repeats)
		return
	case !c.Sink.IsKafka(): // the broker keeps them
	case c.Checkpoint.Topic == "":
		if c.ExactlyOnce() {
			d.errorf("checkpoint.topic", "must not be empty with delivery: exactly_once, which commits events and checkpoints together")
		}
		d.warnf("checkpoint.topic", "is empty: without checkpoints, walferry does not notice %s; state.store keeps them in Postgres", unnoticed)
		for _, i := range entries {
			if db := c.Databases[i]; !db.PrefixGiven && !db.Polls() { // without checkpoints, an upgrade from a version with a default prefix cannot be detected
				d.warnf(entryPath(i), "has no messages.prefix, so no logical message is an event. An earlier version published those with the prefix %s: "+
					`set messages.prefix to that, or to ""`, FormerPrefix)
			}
		}
		return
	default:
		d.must(isTopic(c.Checkpoint.Topic), "checkpoint.topic", "be "+topicName)
	}
	interval := c.Checkpoint.Interval
	d.must(minInterval <= interval && interval <= maxInterval, "checkpoint.interval", "be from %v to %v", minInterval, maxInterval)
}

func (d validator) retain(path string, c *Config, db *Database) {
	age := db.Retain.MaxAge
	switch {
	case db.RetentionSlot() == "":
	case len(db.RetentionSlot()) > maxIdentifier:
		d.errorf(path, "needs a second slot, named like the first one plus %s: that is longer than 63 characters, so shorten slot", retentionSuffix)
	case c.lacksState() != "":
		d.errorf(path, "needs %s: `walferry replay` finds positions in it", c.lacksState())
	case db.Retain.MaxBytes == 0:
		d.warnf(path+".max_bytes", "is 0: only max_age limits the WAL that is kept, and many writes may fill the disk; set a size")
	}
	d.must(age == 0 || minRetained <= age && age <= maxRetained, path+".max_age", "be from %v to %v, or 0s for no bound", minRetained, maxRetained)
}

func isTopic(name string) bool { return route.IllegalTopic(name) == "" }

func (d kafkaRules) tls(t *TLS) {
	if *t != (TLS{}) && !t.Enabled {
		d.errorf("kafka.tls.enabled", "must be true for the other keys of kafka.tls to have an effect")
		return
	}
	_, err := t.Load()
	d.unusable(err)
	if t.InsecureSkipVerify {
		d.warnf("kafka.tls.insecure_skip_verify", "is true: any server can pretend to be the broker; use ca_file instead")
	}
}

// unusable reports err as a configuration error if it is a *keyError. Its key must be a full YAML path.
func (d *document) unusable(err error) {
	if e, ok := errors.AsType[*keyError](err); ok && !d.excuses(e) {
		d.errorf(e.key, "%v", e.err)
	}
}

// excuses reports whether e is about a file that is out of reach, and that only other entries need.
func (d *document) excuses(e *keyError) bool {
	outOfReach := errors.Is(e, fs.ErrNotExist) || errors.Is(e, fs.ErrPermission)
	return d.unused && outOfReach
}

func (d kafkaRules) sasl(s *SASL) {
	if s.Mechanism == "" {
		if !reflect.ValueOf(*s).IsZero() {
			d.errorf("kafka.sasl.mechanism", "is required for the other keys of kafka.sasl to have an effect")
		}
		return
	}
	if s.Mechanism == MSKIAM {
		return
	}
	if s.Mechanism == OAuthBearer {
		d.oauth(s)
		return
	}
	if !reflect.ValueOf(s.OAuth).IsZero() {
		d.errorf(oauthPath, "needs the mechanism OAUTHBEARER")
	}
	if s.Username == "" {
		d.errorf("kafka.sasl.username", "is required with a mechanism")
	}
	if d.oneOf("kafka.sasl", "password", s.Password != "", "password_file", s.PasswordFile != "") {
		_, _, _, err := s.Load()
		d.unusable(err)
	}
}

// oneOf checks that exactly one of the YAML keys a and b is set under path.
func (d *document) oneOf(path, a string, hasA bool, b string, hasB bool) bool {
	switch {
	case hasA && hasB:
		d.errorf(path+"."+b, "must not be set together with %s", a)
	case !hasA && !hasB:
		d.errorf(path+"."+a, "is required, unless %s is set", b)
	}
	return hasA != hasB
}

// unique reports an error if value is already used at another YAML path. seen maps the values found so far to their paths.
func (d *document) unique(seen map[string]string, path, value, scope string) {
	if first, ok := seen[value]; ok && value != "" {
		d.errorf(path, "must be unique in %s: %s at %s is the same", scope, first, d.place(first))
		return
	}
	seen[value] = path
}

func consistsOf(text, allowed string) bool {
	return text != "" && strings.Trim(text, allowed) == ""
}

// IsEntryName reports whether text is a valid name for an entry of databases.
func IsEntryName(text string) bool {
	return consistsOf(text, lower+digits+"_-") && len(text) <= maxIdentifier
}

// IsName reports whether text is a valid name for a saved checkpoint: 1 to 63 characters from a-z, 0-9, _, . and -.
func IsName(text string) bool {
	return consistsOf(text, lower+digits+"_.-") && len(text) <= maxIdentifier
}

func isIdentifier(name string) bool {
	return name != "" && len(name) <= maxIdentifier && strings.IndexFunc(name, unicode.IsControl) < 0
}

// IsListen reports whether address is a valid admin.listen.
func IsListen(address string) bool {
	_, port, err := net.SplitHostPort(address)
	return address == "" || err == nil && isPort(port)
}

func isPort(port string) bool {
	_, err := strconv.ParseUint(port, 10, 16)
	return err == nil
}

func isLoopback(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}
