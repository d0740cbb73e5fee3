package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/walferry/walferry/decode"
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
	d.unused = len(d.only) > 0 && !slices.ContainsFunc(entries, func(i int) bool { return Chooses(d.only, c.Databases[i].Name) })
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

// place is the result of locate.
type place struct{ server, database string }

// places has the place of each DSN, until a configuration is read again. Each entry asks for the places of all others, and parsing a DSN
// also loads its certificates.
var places sync.Map

// locate returns the server and the Postgres database that the DSN of db names. Both are "" if that cannot be read.
func locate(db Database) (server, database string) {
	_, dsn, err := db.readDSN()
	if err != nil {
		return "", ""
	}
	cached, _ := places.Load(dsn)
	if p, known := cached.(place); known {
		return p.server, p.database
	}
	config, _, err := parseDSN(dsn)
	if err != nil {
		return "", ""
	}
	server = fmt.Sprintf("%s:%d", strings.ToLower(config.Host), config.Port)
	database = cmp.Or(config.Database, config.User)
	places.Store(dsn, place{server, database})
	return server, database
}

// location is locate as one text, or "".
func location(db Database) string {
	server, database := locate(db)
	if server == "" {
		return ""
	}
	return server + "/" + database
}

// SameServer reports whether the DSNs of two entries have the same host and port.
func SameServer(a, b Database) bool {
	ours, _ := locate(a)
	theirs, _ := locate(b)
	return ours != "" && ours == theirs
}

func sameLocation(a, b Database) bool {
	at := location(a)
	return at != "" && at == location(b)
}

// Neighbours returns the other entries among all whose DSN names the same Postgres database as that of db.
func Neighbours(all []Database, db Database) (neighbours []Database) {
	at := location(db)
	for _, other := range all {
		if other.Name != db.Name && at != "" && at == location(other) {
			neighbours = append(neighbours, other)
		}
	}
	return neighbours
}

// connections checks the DSN of each entry, and that no two entries have the same name or the same slot. That keeps their stored keys apart.
func (d validator) connections(c *Config) {
	places.Clear() // a service file may have changed
	names := map[string]string{}
	slots := map[string]string{}
	defer func() { d.unused = false }()
	for i := range c.Databases {
		path, db := entryPath(i), &c.Databases[i]
		d.unique(names, path+".name", db.Name, "the file")
		d.unused = !Chooses(d.only, db.Name)
		if at := d.connection(path, db); at != "" && db.Slot != "" {
			d.unique(slots, path+".slot", at+" "+db.Slot, "its Postgres server")
			if retention := db.RetentionSlot(); retention != "" {
				d.unique(slots, path+".retain", at+" "+retention, "its Postgres server, as the name of a slot")
			}
		}
	}
}

// sharedFiles refuses a file that two entries would write.
func (d validator) sharedFiles(c *Config) {
	writers := map[string]int{}
	for i, db := range c.Databases {
		file := For(c, db).Sink.File
		if file == "" || file == "-" {
			continue
		}
		if absolute, err := filepath.Abs(file); err == nil {
			file = absolute
		}
		first, taken := writers[file]
		_, isOwn := d.nodes[entryPath(i)+".sink"]
		switch {
		case !taken:
			writers[file] = i
		case isOwn:
			d.errorf(entryPath(i)+".sink.file", "must not be the file of %s: a file takes the events of one database", entryPath(first))
		default:
			d.errorf("sink.file", "must be - with more than one database: a file takes the events of one")
		}
	}
}

// sharedTopics refuses events or dead letters in a topic that another entry uses for something else. Compaction would delete them.
func (d validator) sharedTopics(c *Config) {
	for i, db := range c.Databases {
		if !HasOwnSections(db) { // the rules of one destination keep the others apart
			continue
		}
		for j := range c.Databases {
			d.topicsOf(c, i, j)
			d.topicsOf(c, j, i)
		}
	}
}

// topicsOf checks that the entry writer stays out of the topics in which the entry owner keeps its state.
func (d validator) topicsOf(c *Config, writer, owner int) {
	db := &c.Databases[writer]
	ours := For(c, *db)
	theirs := For(c, c.Databases[owner])
	sameCluster := slices.ContainsFunc(ours.Kafka.Brokers, func(broker string) bool { return slices.Contains(theirs.Kafka.Brokers, broker) })
	if writer == owner || !sameCluster || theirs.State.Store != "" {
		return
	}
	refuse := func(topic, key string) {
		d.errorf(entryPath(writer), "must not write to topic %s, which is the %s of %s", show(topic), key, entryPath(owner))
	}
	if ours.State.Store == "" && ours.Kafka.DeadLetterTopic == theirs.Checkpoint.Topic {
		refuse(theirs.Checkpoint.Topic, "checkpoint.topic")
	}
	for _, r := range db.Sources() {
		switch {
		case theirs.Checkpoint.Topic != "" && route.Collides(r.Topic, theirs.Checkpoint.Topic):
			refuse(r.Topic, "checkpoint.topic")
		case route.Collides(r.Topic, theirs.Kafka.DeadLetterTopic):
			refuse(r.Topic, "kafka.dead_letter_topic")
		}
	}
}

// sharedMarks refuses to mark or delete the rows of a table that an entry with another destination reads. A mark does not say which destination
// has the event. Polling itself refuses the pollers that would take each other's rows, whatever their files say.
func (d validator) sharedMarks(c *Config) {
	for i, db := range c.Databases {
		differs := func(other Database) bool { return HasOwnSections(db) || HasOwnSections(other) }
		for n, t := range db.Outbox {
			if !db.Polls() || !t.Progress.Marks() {
				continue
			}
			if other := otherReader(c, db, t.Table, differs); other != nil {
				d.errorf(fmt.Sprintf("%s.outbox[%d].progress.by", entryPath(i), n),
					"must be snapshot, because database %s reads table %s too: a row that is marked or deleted for one is not delivered for the other",
					other.Name, t.Table)
			}
		}
	}
}

// sharedKeep warns of a keep that another entry undercuts. An entry releases its rows as soon as they are delivered, whatever their age.
func (d validator) sharedKeep(c *Config) {
	for i, db := range c.Databases {
		deletesSooner := func(other Database) bool { return 0 < other.Keep && other.Keep < db.Keep }
		for _, t := range slices.Concat(db.Outbox, db.Patterns) {
			if other := otherReader(c, db, t.Table, deletesSooner); other != nil {
				d.warnf(entryPath(i)+".keep", "has no effect on table %s, whose rows database %s deletes sooner: set keep in one of them", t.Table, other.Name)
			}
		}
	}
}

// otherReader returns another entry that reads a table of db and meets a condition, or nil.
func otherReader(c *Config, db Database, table string, meets func(Database) bool) *Database {
	for i, other := range c.Databases {
		isCandidate := other.Name != db.Name && meets(other) && readsTable(other, table)
		if isCandidate && sameLocation(db, other) {
			return &c.Databases[i]
		}
	}
	return nil
}

// readsTable reports whether db lists a table, by its name or by a pattern.
func readsTable(db Database, table string) bool {
	schema, name, _ := strings.Cut(table, ".")
	return slices.ContainsFunc(slices.Concat(db.Outbox, db.Patterns), func(t Outbox) bool {
		schemas, names, _ := strings.Cut(t.Table, ".")
		return decode.Match(schemas, schema) && decode.Match(names, name)
	})
}

// The values of [Database.Source].
const (
	SourceWAL  = "wal"
	SourcePoll = "poll"
)

// Poll says how a database with source: poll is queried.
type Poll struct {
	// Interval is the time between two polls that find less than a batch: 10ms to 1m. Default 100ms.
	Interval time.Duration `yaml:"interval" default:"100ms"`
	// Batch is the maximum number of rows that one query reads: 1 to 10000. Default 1000.
	Batch int `yaml:"batch" default:"1000"`
	// Notify is a channel. A NOTIFY on it starts a poll at once. It needs a connection without a pooler. Default "": none.
	Notify string `yaml:"notify"`
	// Lease is how long other instances wait for one that has died: 1s to 5m. Default 10s.
	Lease time.Duration `yaml:"lease" default:"10s"`
}

// The values of [ProgressOptions.By].
const (
	BySnapshot  = "snapshot"  // rows are not written to; walferry stores which transactions it has seen
	ByStatus    = "status"    // a column changes from one of Pending to Sent
	ByBoolean   = "boolean"   // a column changes from false or NULL to true
	ByTimestamp = "timestamp" // a column changes from NULL to the time
	ByDelete    = "delete"    // rows are deleted
)

// ProgressOptions say how polling tells the delivered rows of a table from the others. With source: poll, parsing fills in the defaults.
type ProgressOptions struct {
	// By is the way. Default snapshot.
	By string `yaml:"by" enum:"snapshot|status|boolean|timestamp|delete"`
	// Column holds the progress. Its default is xid, status, sent or sent_at, by the way. With delete it is optional, and selects rows by Pending.
	Column string `yaml:"column"`
	// Pending has the values of a status that are to be published. Rows with other values are left alone. Default pending.
	Pending []string `yaml:"pending"`
	// NullIsPending publishes rows whose status is NULL too.
	NullIsPending bool `yaml:"null_is_pending"`
	// Sent is the status that delivered rows get. Default sent.
	Sent string `yaml:"sent"`
	// SentAt is another column, which gets the time when a status or a boolean is set. Default "": none.
	SentAt string `yaml:"sent_at"`
	// Where is an SQL condition that a pending row must also meet. Other rows are held back until they do. Default "": none.
	Where string `yaml:"where"`
}

// Marks reports whether delivered rows are updated or deleted.
func (p *ProgressOptions) Marks() bool { return p.By != "" && p.By != BySnapshot }

// SnapshotOrder is the default of [Outbox.OrderColumn] if progress is kept by snapshot.
const SnapshotOrder = "seq"

// OwnOrder is the order column that `walferry init` gives a new table.
const OwnOrder = "walferry_order"

// InfersOrder reports whether the table's columns decide how commands sort its rows. With the WAL, a table may lack OwnOrder even if
// OrderColumn names it: such a file may have been written without a look at the table.
func (t *Outbox) InfersOrder() bool {
	return t.OrderColumn == "" || t.OrderColumn == OwnOrder && t.Progress.By == ""
}

const (
	minPoll, maxPoll   = 10 * time.Millisecond, time.Minute
	minLease, maxLease = time.Second, 5 * time.Minute
	maxBatch           = 10_000
)

// source checks the options that depend on where events come from. Call it before the tables are checked.
func (d validator) source(path string, c *Config, db *Database) {
	if db.Polls() {
		d.polling(path, c, db)
		return
	}
	if _, polls := d.nodes[path+".poll"]; polls && db.Slot == "" {
		d.errorf(path+".slot", "is required, unless you add source: poll")
	} else if db.Slot == "" {
		d.errorf(path+".slot", "is required")
	}
	if db.Publication == "" {
		d.errorf(path+".publication", "is required")
	}
	d.must(consistsOf(db.Slot, lower+digits+"_") && len(db.Slot) <= maxIdentifier, path+".slot", "be 1 to 63 of a-z, 0-9 and _")
	d.mustName(isIdentifier(db.Publication), db.Publication, path+".publication", "be a name of 1 to 63 bytes")
	d.catchUp(path, db)
	if db.Poll != defaults[Poll]() {
		d.warnf(path+".poll", "has no effect without source: poll")
	}
	for i := range db.Outbox {
		if !reflect.ValueOf(db.Outbox[i].Progress).IsZero() {
			d.warnf(fmt.Sprintf("%s.outbox[%d].progress", path, i), "has no effect without source: poll: rows are neither marked nor deleted")
		}
	}
}

func (d validator) polling(path string, c *Config, db *Database) {
	for _, key := range []struct {
		name   string
		given  bool
		reason string
	}{
		{"slot", db.Slot != "", "polling has no slot; `walferry switch-to-wal` makes one"},
		{"publication", db.Publication != "", "polling has no publication"},
		{"slot_without_failover", db.SlotWithoutFailover, "polling has no slot"},
		{"messages", slices.ContainsFunc(db.Messages, func(m Messages) bool { return m.Prefix != "" }), "logical messages exist only in the WAL"},
		{"retain", db.Retain != Retain{}, "only a slot keeps WAL; `walferry replay --from-table` replays rows"},
		{"skip_replicated", db.SkipReplicated, "only the WAL says where a row came from"},
		{"catch_up", db.CatchUp != defaults[CatchUp](), "polling reads no WAL"},
		{"ignore.tables", len(db.Ignore.Tables) > 0, "polling reads only the tables of outbox"},
		{"ignore.prefixes", len(db.Ignore.Prefixes) > 0, "logical messages exist only in the WAL"},
	} {
		if key.given {
			d.errorf(path+"."+key.name, "must be left out with source: poll: %s", key.reason)
		}
	}
	if c.ExactlyOnce() {
		d.errorf("delivery", "must be at_least_once with source: poll: the progress of polling is in Postgres, and cannot be committed with the events")
	}
	if len(db.Outbox) == 0 {
		d.errorf(path+".outbox", "must list a table with source: poll")
	}
	p := db.Poll
	d.must(minPoll <= p.Interval && p.Interval <= maxPoll, path+".poll.interval", "be from %v to %v", minPoll, maxPoll)
	d.must(1 <= p.Batch && p.Batch <= maxBatch, path+".poll.batch", "be from 1 to %d", maxBatch)
	d.mustName(p.Notify == "" || isIdentifier(p.Notify), p.Notify, path+".poll.notify", "be the name of a channel, 1 to 63 bytes")
	d.must(minLease <= p.Lease && p.Lease <= maxLease, path+".poll.lease", "be from %v to %v", minLease, maxLease)
	for i := range db.Outbox {
		at, t := fmt.Sprintf("%s.outbox[%d]", path, i), &db.Outbox[i]
		if strings.Contains(t.Table, "*") {
			d.errorf(at+".table", "must have no * with source: poll: each table costs a query in each poll, so list the tables")
		}
		if len(t.FormerColumns) > 0 {
			d.errorf(at+".former_columns", "must be left out with source: poll: a query finds each row under the present names of its columns")
		}
		d.progress(at+".progress", t)
	}
}

// progress checks how a polled table keeps its progress, and fills in the defaults.
func (d validator) progress(path string, t *Outbox) {
	p := &t.Progress
	p.By = cmp.Or(p.By, BySnapshot)
	p.Column = cmp.Or(p.Column, map[string]string{BySnapshot: "xid", ByStatus: "status", ByBoolean: "sent", ByTimestamp: "sent_at"}[p.By])
	d.mustName(p.Column == "" || isIdentifier(p.Column), p.Column, path+".column", columnName)
	d.mustName(p.SentAt == "" || isIdentifier(p.SentAt) && p.SentAt != p.Column, p.SentAt, path+".sent_at", "be the name of another column")
	p.Where = strings.TrimSpace(p.Where)
	d.must(!strings.ContainsRune(p.Where, 0), path+".where", "have no NUL character")
	status := p.By == ByStatus || p.By == ByDelete && p.Column != ""
	for _, key := range []struct {
		name           string
		given, applies bool
		needs          string
	}{
		{"pending", len(p.Pending) > 0, status, "by: status, or by: delete with a column"},
		{"null_is_pending", p.NullIsPending, status, "by: status, or by: delete with a column"},
		{"sent", p.Sent != "", p.By == ByStatus, "by: status"},
		{"sent_at", p.SentAt != "", p.By == ByStatus || p.By == ByBoolean, "by: status or by: boolean"},
		{"where", p.Where != "", p.Marks(), "by: status, boolean, timestamp or delete: a snapshot passes each row only once"},
	} {
		if key.given && !key.applies {
			d.errorf(path+"."+key.name, "needs %s", key.needs)
		}
	}
	if status && len(p.Pending) == 0 && !p.NullIsPending {
		p.Pending = []string{"pending"}
	}
	if p.By == ByStatus {
		if p.Sent = cmp.Or(p.Sent, "sent"); slices.Contains(p.Pending, p.Sent) {
			d.errorf(path+".sent", "must not be among pending: each row would be published again and again")
		}
	}
	if p.By == BySnapshot {
		t.OrderColumn = cmp.Or(t.OrderColumn, SnapshotOrder)
	}
	if p.Marks() && p.By != ByDelete && slices.Contains(t.Columns[:], p.Column) {
		d.errorf(path+".column", "must be none of columns: walferry changes it")
	}
	if p.By == ByDelete && slices.ContainsFunc(slices.Collect(maps.Values(t.OnPoisonKind)), isClaimCheck) {
		d.errorf(path+".by", "must not be delete with claim_check: consumers read the payload from the row")
	}
}

func isClaimCheck(policy string) bool {
	_, ok := input.Choice(policy, ClaimCheck)
	return ok
}

// leastKeep is the lowest value of keep. Claim checks, recoveries and repairs need the rows for a while.
const leastKeep = time.Minute

// upkeep checks the options audit and keep.
func (d validator) upkeep(path string, c *Config, db *Database) {
	d.must(db.Keep == 0 || db.Keep >= leastKeep, path+".keep", "be at least 1m, or 0s to delete nothing")
	check := func(key string, on bool) {
		if on && c.lacksState() != "" {
			d.errorf(path+"."+key, "needs %s: walferry records there what it has delivered", c.lacksState())
		}
	}
	check("audit", db.Audit)
	check("keep", db.Keep != 0)
	hasRows := len(db.Outbox)+len(db.Patterns) > 0
	if db.Audit && c.lacksState() == "" && !hasRows {
		d.warnf(path+".audit", "has no effect without an outbox table: logical messages have no rows")
	}
}
