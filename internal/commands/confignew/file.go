// Package confignew writes a first configuration file: `walferry config new`. The file has only what a start needs, and what differs from the defaults.
// Comments show the usual first edits.
package confignew

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring/deployment"
	"github.com/walferry/walferry/replication"
)

// File is what varies in a new configuration. Its texts may refer to environment variables.
type File struct {
	Name, DSN, Brokers, Table, Topic string
	Polls                            bool                   // source: poll
	Progress                         config.ProgressOptions // what the user has said of it; Fit adds the rest

	database                string // in Postgres
	named                   bool   // the user has chosen Name
	slot, publication       string
	sink, url               string    // "" for Kafka; the url of a file is its path
	secret                  string    // signs requests
	continued               *deployed // nil for a new deployment
	columns                 config.Columns
	typeColumn              string // "" if the table has none
	orderColumn, timeColumn string
	nullKeys, byteaKey      bool
	fitted                  bool   // the columns are those of a table that the application has created
	external                bool   // the application has created the table
	NewTable                bool   // the table does not exist yet, so nobody can rely on its rows
	unreachable             bool   // ChooseNames could not inspect the database
	fromEnvironment         bool   // it stands for WALFERRY_DSN and WALFERRY_BROKERS, whose meaning an upgrade must not change
	noRetention             bool   // the server cannot keep WAL for replays
	noAudit                 string // why the table cannot be audited
}

// New returns the File for the table that `walferry init` creates. An empty argument selects an example.
func New(dsn, brokers, table, topic string) *File {
	f := &File{
		Name: "shop", DSN: cmp.Or(dsn, "postgres://walferry@127.0.0.1:5432/shop"), Brokers: cmp.Or(brokers, "127.0.0.1:9092"),
		Table: cmp.Or(table, "public.outbox"), Topic: topic,
	}
	f.slot = slotOf(f.Name)
	f.publication = "walferry"
	for role, c := range decode.DefaultColumns() {
		f.columns[role] = c.Name
	}
	f.typeColumn = f.columns[decode.RoleType]
	return f
}

const byAggregateType = "outbox.event.{aggregatetype}"

// YAML returns the text of the file, without validating it.
func (f *File) YAML() string {
	var b strings.Builder
	line := func(indent int, key, value string) {
		if value != "" {
			fmt.Fprintf(&b, "%*s%s: %s\n", indent, "", key, scalar(value))
		}
	}
	b.WriteString("# walferry.example.yaml has every key, with its default and what it does.\ndatabases:\n")
	line(2, "- name", f.Name)
	line(4, "dsn", f.DSN)
	b.WriteString(f.sourceYAML() + f.auditYAML() + f.keepYAML() + "    outbox:\n")
	line(6, "- table", f.Table)
	if f.external {
		b.WriteString("        external: true # your migrations own the table: walferry does not create it, or add an index\n")
	}
	heading := "        columns:\n"
	for role, standard := range decode.DefaultColumns() {
		if name := f.columns[role]; name != standard.Name {
			fmt.Fprintf(&b, "%s          %s: %s\n", heading, decode.Roles[role].Name, scalar(literal(name)))
			heading = ""
		}
	}
	line(8, "topic", cmp.Or(f.Topic, byAggregateType))
	b.WriteString(f.headersYAML())
	if f.nullKeys {
		b.WriteString("        allow_null_key: true # records without a key have no order\n")
	}
	if f.byteaKey {
		b.WriteString("        bytea_key: bytes # the default is hex, the text that Postgres prints\n")
	}
	if f.Polls || f.fitted {
		line(8, "order_column", literal(f.orderColumn))
	} else {
		line(8, "order_column", config.OwnOrder) // unlike commit times, it outlasts updates and rewrites
	}
	line(8, "time_column", f.timeColumn)
	b.WriteString(f.ownTimeYAML() + f.progressYAML() + f.poisonOffer())
	if !f.Polls && !f.stateless() && !f.noRetention {
		b.WriteString("    retain: # WAL that Postgres keeps for `walferry replay`\n      max_bytes: 1GiB\n      max_age: 24h\n")
	}
	switch f.sink {
	case "":
		b.WriteString("kafka:\n")
		line(2, "brokers", f.Brokers)
		if !f.fromEnvironment {
			b.WriteString("  compression: none # lz4 can save two thirds of the disk, but some clients need a codec for it: docs/reference/readers.md\n")
		}
	case "file":
		b.WriteString("sink:\n")
		line(2, "file", f.url)
		if !f.stateless() {
			b.WriteString("state:\n  store: postgres # checkpoints and dead letters\n")
		}
	case "sns":
		b.WriteString("sink:\n  sns:\n")
		line(4, "arn", f.url)
	default:
		b.WriteString("sink:\n  " + f.sink + ":\n")
		line(4, "url", f.url)
		line(4, "secret", f.secret)
	}
	b.WriteString(brokerOffers[f.sink])
	b.WriteString("admin:\n  listen: 127.0.0.1:9400 # status page, metrics and health\n")
	return b.String()
}

func (f *File) headersYAML() string {
	const why = " # for Spring Cloud Stream, which replaces the header id\n"
	var headers string
	offer := "eventId: " + scalar(literal(f.columns[decode.RoleID]))
	if f.typeColumn == "" {
		offer = "        # headers: {" + offer + "}"
	} else {
		headers = "        headers:\n          eventType: " + scalar(f.typeColumn) + "\n"
		offer = "          # " + offer
	}
	if f.sink != "" {
		return headers
	}
	return headers + offer + why
}

func (f *File) sourceYAML() string {
	if f.Polls {
		return "    source: poll\n"
	}
	source := "    slot: " + f.slot + "\n    publication: " + scalar(literal(f.publication)) + "\n"
	if f.fromEnvironment {
		source += "    catch_up: auto\n"
	}
	return source
}

func (f *File) auditYAML() string {
	switch {
	case f.fromEnvironment, f.stateless(), f.Progress.By == config.ByDelete:
		return ""
	case f.noAudit != "":
		return "    audit: false # " + literal(quote.Text(f.noAudit)) + "\n"
	}
	return "    audit: true # check that each row of the outbox was sent\n"
}

// literal keeps a name from being read as a reference to an environment variable.
func literal(name string) string { return strings.ReplaceAll(name, "${", "$${") }

var (
	plain   = regexp.MustCompile(`^([A-Za-z]|\d+\.\d+\.)([\w./:@?=&,{}-]*[\w/}])?$`)
	keyword = regexp.MustCompile(`(?i)^(null|true|false|yes|no|on|off|y|n)$`)
)

// scalar returns text as a YAML value in a block mapping. A JSON string is one.
func scalar(text string) string {
	if plain.MatchString(text) && !keyword.MatchString(text) {
		return text
	}
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // encoding a string cannot fail
	return strings.TrimSuffix(b.String(), "\n")
}

// relation is what a new file has to do with a slot or a poller that exists. A higher value is a closer relation.
type relation int

const (
	otherService     relation = iota // it reads other tables
	otherDestination                 // it reads the file's table for another destination
	undecided                        // it reads the file's table, and its destination is not known
	sameDeployment
)

// deployed is a slot or a poller of walferry.
type deployed struct {
	configchange.Reader
	name        string // the file's own if that of a slot is not known
	setUp       bool   // `walferry init` has noted its tables; a slot may also have been created for this file by hand
	relation    relation
	destination string               // "" if it is not known
	recorded    *configchange.Record // nil if it is not known
}

func (d deployed) String() string {
	text := "the poller " + d.name
	if d.Slot != "" {
		text = "slot " + d.Slot
	}
	text += " publishes " + cmp.Or(finding.Some(d.Tables), "events")
	if d.destination != "" {
		text += " to " + d.destination
	}
	return text
}

// keys returns what a file needs to continue the deployment.
func (d deployed) keys() string {
	if d.Slot == "" {
		return "name: " + d.name
	}
	return fmt.Sprintf("name: %s, slot: %s and publication: %s", d.name, d.Slot, d.Publication)
}

// lookTimeout limits each question to a server. A file is often written before its servers exist.
const lookTimeout = 5 * time.Second

// ChooseNames looks at the deployments in the database of db, which is f as it stands. It gives f the name, the slot and the publication of the
// same deployment, or ones that no other has. If Postgres cannot be reached, it changes nothing, and says so.
func (f *File) ChooseNames(ctx context.Context, db database.DB) []Line {
	var catalog *deployment.Catalog
	err := look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) {
		catalog, err = deployment.ReadCatalog(ctx, db, conn)
		return err
	})
	if err != nil {
		f.unreachable = true
		return f.notInspected()
	}
	all := f.findDeployed(ctx, db, catalog)
	var lines []Line
	if catalog.Forbidden != nil {
		lines = f.notInspected()
	}
	if f.named {
		return append(lines, f.chooseByName(catalog, all)...)
	}
	return append(lines, f.chooseByDestination(db, catalog, all)...)
}

func (f *File) notInspected() []Line {
	const reason = "the database could not be inspected. "
	if f.named {
		return []Line{{"note", reason + "If it already has an outbox table or a walferry, write this file again with --admin-dsn"}}
	}
	return []Line{{"note", reason + "If another walferry uses it, this file may take that one's events: " +
		"write it again with --admin-dsn, or with a --name of its own. Add --table if your application has created the outbox"}}
}

// chooseByDestination continues the deployment that has the file's table and destination.
func (f *File) chooseByDestination(db database.DB, catalog *deployment.Catalog, all []deployed) []Line {
	if len(all) == 0 {
		return nil
	}
	closest := closestOf(all)
	own := f.ownNames(db, catalog, all, closest.relation)
	sameSource := f.Polls == (closest.Slot == "")
	switch {
	case closest.relation == otherService:
		f.take(own)
		return []Line{{"note", fmt.Sprintf("%s. This file is for another table, so it has its own %s", closest, own.keys())}}
	case closest.relation == otherDestination:
		f.take(own)
		note := fmt.Sprintf("%s. This file is for a second destination, so it has its own %s. To replace the first instead, write it with --name %s, "+
			"and see docs/guides/brokers.md", closest, own.keys(), closest.nameFlag())
		return append([]Line{{"note", note}}, warnOfStopped(all)...)
	case !sameSource:
		f.Name = closest.name
		return []Line{{"warning", fmt.Sprintf("%s, and this file has another source. To switch, see docs/guides/polling.md. For a second deployment, set %s",
			closest, own.keys())}}
	case closest.relation == undecided:
		f.take(closest)
		return []Line{{"warning", fmt.Sprintf("%s, and its destination is not known. This file continues that deployment, and takes its events. "+
			"For a second destination, set %s", listUndecided(all), own.keys())}}
	}
	f.take(closest)
	return []Line{{"note", fmt.Sprintf("%s. This file continues that deployment, with %s", closest, closest.keys())}}
}

func closestOf(all []deployed) deployed {
	return slices.MaxFunc(all, func(a, b deployed) int { return cmp.Compare(a.relation, b.relation) })
}

// warnOfStopped is for a file that begins a new deployment. It may be meant to replace one that has the same table, and does not run.
func warnOfStopped(all []deployed) (lines []Line) {
	for _, d := range all {
		if d.relation != otherService && !d.Active {
			lines = append(lines, Line{"warning", fmt.Sprintf("%s, and is stopped: with this file, its waiting events stay unsent. "+
				"To continue it instead, delete this file, and run `%s` with the same other flags", d, quote.Command("walferry config new --name %s", d.nameFlag()))})
		}
	}
	return lines
}

// listUndecided names the first deployment whose destination is not known, and then any others.
func listUndecided(all []deployed) string {
	var found []string
	for _, d := range all {
		if d.relation == undecided {
			found = append(found, d.String())
		}
	}
	if len(found) == 1 {
		return found[0]
	}
	return found[0] + " (also, " + finding.Some(found[1:]) + ")"
}

func (f *File) take(d deployed) {
	f.Name = d.name
	f.slot = d.Slot
	f.publication = d.Publication
	if d.setUp {
		f.continued = &d
	}
}

func look(ctx context.Context, db database.DB, do func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	return setup.AsOwner(ctx, db, func(conn *pgx.Conn) error { return do(ctx, conn) })
}

// findDeployed returns the readers of the catalog that are walferry's.
func (f *File) findDeployed(ctx context.Context, db database.DB, catalog *deployment.Catalog) (all []deployed) {
	candidates := catalog.Readers
	if f.named { // a new slot in the place of a lost one would hide the gap
		candidates = slices.Concat(candidates, catalog.Missing)
	}
	if len(candidates) == 0 {
		return nil
	}
	var stored state.Values
	_ = look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) { // after an error, less is known
		stored, err = deployment.ReadCheckpoints(ctx, db, conn)
		return err
	})
	for _, r := range candidates {
		if r.Slot != "" {
			r.Names = deployment.NamesOf(r.Slot, stored, catalog.SystemID)
		}
		isMissing := r.Slot != "" && !slices.Contains(catalog.Slots, r.Slot)
		if isMissing && !slices.Contains(r.Names, f.Name) {
			continue
		}
		hasUsualName := r.Slot == f.slot || r.Slot == environmentSlot
		if len(r.Names) == 0 && r.Publication == "" && !hasUsualName {
			continue
		}
		d := deployed{Reader: r, name: f.Name}
		if len(r.Names) > 0 {
			d.name = r.Names[0]
		}
		d.setUp = r.Publication != "" || len(r.Tables) > 0
		d.Publication = cmp.Or(r.Publication, f.publication)
		if !d.setUp || db.Sources().Shared(r.Tables) != "" {
			d.relation = d.compareDestinations(ctx, d.open(db))
		}
		all = append(all, d)
	}
	return all
}

// open returns db with the position of d.
func (d deployed) open(db database.DB) database.DB {
	return db.Reopen(func(s *database.Settings) {
		s.Database.Name = d.name
		s.Database.Slot = d.Slot
		s.Database.Publication = d.Publication
		s.Database.Source = config.SourceWAL
		if d.Slot == "" {
			s.Database.Source = config.SourcePoll
		}
	})
}

// compareDestinations finds out whether d publishes to the destination of db, which has its position. It notes that of d.
func (d *deployed) compareDestinations(ctx context.Context, db database.DB) relation {
	var found configchange.Deployment
	err := look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) {
		found, err = deployment.Read(ctx, db, conn)
		return err
	})
	file := database.FileOf(db)
	d.recorded = found.Recorded
	d.destination = d.StateIn
	if found.Recorded != nil {
		d.destination = found.Recorded.String()
	}
	_, inPostgres := db.Store.(state.Tables)
	keepsStateInBroker := db.Store != nil && !inPostgres
	was := found.Recorded
	sameAddress := was != nil && was.Kind == file.Record.Kind && was.Address == file.Record.Address
	lettersElsewhere := found.Polling.Letters != "" && found.Polling.Letters != file.Letters
	inOtherKindOfBroker := d.StateIn != "" && d.StateIn != file.Record.Kind
	storeLacksIt := err == nil && db.Store != nil && !found.InStore
	switch {
	case sameAddress, keepsStateInBroker && found.InStore: // a broker may have several addresses
		return sameDeployment
	case was != nil, lettersElsewhere:
		return otherDestination
	case found.InStore && d.Slot != "":
		return byCopyOfCheckpoint(db)
	case inOtherKindOfBroker, storeLacksIt && d.setUp:
		return otherDestination
	}
	return undecided
}

// byCopyOfCheckpoint decides for a checkpoint in Postgres that has no recorded destination. A file that has got its events has a copy beside it.
func byCopyOfCheckpoint(db database.DB) relation {
	store, hasCopies := db.Store.(state.Copied)
	if !hasCopies || db.Sink.File == "" || config.IsStream(db.Sink.File) {
		return undecided
	}
	if c, _, _ := store.Copy(); c != nil {
		return sameDeployment
	}
	return otherDestination
}

// ownNames returns a name, a slot and a publication that nobody has. They end with what sets the file apart.
func (f *File) ownNames(db database.DB, catalog *deployment.Catalog, all []deployed, closest relation) deployed {
	label := config.SinkKey(db.Sink)
	if closest == otherService {
		schema, table, _ := strings.Cut(db.Sources().Tables[0].Table, ".")
		label = schema
		if schema == "public" {
			label = table
		}
	}
	const maxStem = 40 // leaves room for the number, and for what a slot's name adds
	stem := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(f.Name+"_"+label), "_")
	stem = stem[:min(len(stem), maxStem)]
	for n := 1; ; n++ {
		own := deployed{name: stem}
		if n > 1 {
			own.name = fmt.Sprint(stem, "_", n)
		}
		slot := slotOf(own.name)
		nameTaken := slices.ContainsFunc(all, func(d deployed) bool { return d.name == own.name })
		if nameTaken || slices.Contains(catalog.Slots, slot) {
			continue
		}
		if !f.Polls {
			own.Slot = slot
			own.Publication = slot
		}
		return own
	}
}

// LookAtTable is for a file that is not fitted to a table. It finds out whether the table is new. If the table exists, and is not one that
// `walferry init` creates, it makes it external, so that `walferry drop --tables` leaves it. Call ChooseNames first.
func (f *File) LookAtTable(ctx context.Context, db database.DB) []Line {
	_, published := db.Tables()
	// The tables of a pattern are never dropped. notInspected has the note about an unreachable database.
	if len(published) == 0 || f.unreachable {
		return nil
	}
	outbox := db.Database.Outbox[0]
	flag := quote.Command("--table %s", outbox.Table)
	unknown := []Line{{"note", fmt.Sprintf("if your application has created %s, write this file again with %s", outbox.Table, flag)}}
	var tables []*columnguess.Table
	err := look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) {
		tables, err = columnguess.Read(ctx, conn, published[0])
		return err
	})
	if err != nil {
		return unknown
	}
	configured := slices.Concat(published[0].Columns, []string{outbox.Progress.Column})
	exists := len(tables[0].Columns) > 0
	if !exists || tables[0].LooksCreatedByInit(configured) {
		f.NewTable = !exists && f.continued == nil
		return f.warnOfOffers()
	}

	f.external = true
	note := fmt.Sprintf("table %s exists, and differs from the one that init creates. It gets external: true, so walferry never drops it. "+
		"To fit the file to its columns, delete the file, and repeat this command with %s", outbox.Table, flag)
	if f.Polls {
		note += ". Polling may then mark its rows as sent, so use an empty database for a trial"
	}
	return []Line{{"note", note}}
}

// warnOfOffers names the keys that the continued deployment has, and that f has only as comments.
func (f *File) warnOfOffers() []Line {
	if f.continued == nil || f.continued.recorded == nil || !f.canPrune() {
		return nil
	}

	isUnset := func(key string) bool { return f.continued.recorded.Keys[key] == "" }
	lost := slices.DeleteFunc([]string{"keep", "outbox.time_column"}, isUnset)
	if len(lost) == 0 {
		return nil
	}
	return []Line{{"warning", "the deployment has " + strings.Join(lost, " and ") + ". Its table exists, so this file has that only as a comment: " +
		"remove the # to keep it"}}
}

// SetName says which deployment the file is for. Call NameAfter first. The slot of a new deployment depends only on the name and the database, so
// a script gets the same one if a server cannot be reached.
func (f *File) SetName(name string) {
	f.named = true
	if name != f.Name {
		f.Name = name
		f.slot = slotOf(f.database + "_" + name)
		f.publication = f.slot
	}
}

// spareSlot is the slot of a named file if another deployment has its usual one. The space makes slotOf add a hash.
func (f *File) spareSlot() string { return slotOf(f.database + " " + f.Name) }

// nameFlag returns the value of --name that continues d. If the file's store does not know the name, the slot stands for it.
func (d deployed) nameFlag() string {
	if len(d.Names) > 0 {
		return d.name
	}
	return strings.TrimPrefix(d.Slot, slotPrefix)
}

// means reports whether d has the name that the user has chosen.
func (f *File) means(d deployed) bool {
	if len(d.Names) > 0 {
		return slices.Contains(d.Names, f.Name)
	}
	hadNoFile := d.Slot == environmentSlot && f.slot == slotOf(f.database)
	slotFitsName := d.Slot == f.slot || d.nameFlag() == f.Name || hadNoFile
	return d.Slot == f.spareSlot() || (slotFitsName && d.relation != otherService)
}

// chooseByName continues the deployment that has the file's name, wherever it publishes, or begins a new one.
func (f *File) chooseByName(catalog *deployment.Catalog, all []deployed) []Line {
	meant := slices.DeleteFunc(slices.Clone(all), func(d deployed) bool { return !f.means(d) })
	if len(meant) == 0 {
		if slices.Contains(catalog.Slots, f.slot) {
			f.slot = f.spareSlot()
		}
		if slices.ContainsFunc(all, func(d deployed) bool { return d.Slot != "" && d.Publication == f.publication }) {
			f.publication = f.slot
		}
		return warnOfStopped(all)
	}
	const ifSecond = "For a second deployment, choose another --name"
	d := closestOf(meant)
	d.name = f.Name
	if sameSource := f.Polls == (d.Slot == ""); !sameSource {
		return []Line{{"warning", fmt.Sprintf("%s, and this file has another source. To switch, see docs/guides/polling.md. %s", d, ifSecond)}}
	}
	f.take(d)
	continues := fmt.Sprintf("%s. This file continues that deployment, with %s", d, d.keys())
	switch d.relation {
	case otherService:
		return []Line{{"warning", continues + ", but has another table. " + ifSecond}}
	case otherDestination:
		return []Line{{"warning", continues + ". Its waiting and later events go only to the new destination. " + ifSecond}}
	}
	return []Line{{"note", continues}}
}

// An offer is a usual first edit, as a comment that works without its "# ". It must not be an active key, because scripts append their own.
// Offers are in block style, where ${NAME} needs no quotes.

// brokerOffers follow the address of a broker. The key is File.sink.
var brokerOffers = map[string]string{
	"": `  # tls:
  #   enabled: true
  #   ca_file: ca.pem # only for a private CA
  # sasl:
  #   mechanism: SCRAM-SHA-512 # or SCRAM-SHA-256, or PLAIN
  #   username: walferry
  #   password: ${KAFKA_PASSWORD} # from the environment
  # topics:
  #   partitions: 6 # of new topics; Kafka's default is 1
`,
	"nats": `    # tls:
    #   enabled: true
    #   ca_file: ca.pem # only for a private CA
    # username: walferry
    # password: ${NATS_PASSWORD} # from the environment
`,
	"rabbitmq": "    # ca_file: ca.pem # for a private CA; TLS and the login are in the URL: amqps://USER:${PASSWORD}@HOST\n",
}

// canPrune is false where keep would be refused, or may delete nothing. Like the audit, it needs the age of each row.
func (f *File) canPrune() bool {
	return !f.stateless() && f.Progress.By != config.ByDelete && f.noAudit == ""
}

// keepYAML is only an offer unless the table is new, because no existing deployment may begin to delete rows.
func (f *File) keepYAML() string {
	switch {
	case !f.canPrune():
		return ""
	case f.NewTable:
		return "    keep: 7d # delete delivered rows at this age; without it, they stay\n"
	}
	return "    # keep: 7d # delete delivered rows at this age; by default they stay\n"
}

// ownTimeYAML names config.OwnOrder as the time column. An older table may lack that column or its index, so it gets only an offer.
func (f *File) ownTimeYAML() string {
	const key = "time_column: " + config.OwnOrder + " # the age of a row, whatever its id is"
	switch {
	case !f.canPrune(), f.external:
		return ""
	case f.NewTable:
		return "        " + key + "\n"
	}
	return "        # " + key + "; needs an index\n"
}

// poisonOffer is empty if there is no store for dead letters.
func (f *File) poisonOffer() string {
	if f.stateless() {
		return ""
	}
	return "        # on_poison: dead_letter # by default, a bad row halts all events\n"
}

// exampleURLs has the brokers that are configured under sink.
var exampleURLs = map[string]string{
	"nats": "nats://127.0.0.1:4222", "rabbitmq": "amqp://guest:guest@127.0.0.1:5672/", "webhook": "http://127.0.0.1:8080/events",
	"sqs": "http://127.0.0.1:9324/000000000000/events.fifo", "file": "events.ndjson",
	"sns": "", // any ARN would lead to AWS
}

// ChooseSink sets the broker by the flags --sink, --url and --brokers. An empty url selects an example.
func (f *File) ChooseSink(sink, url string, brokersGiven bool) error {
	sink, _ = input.Choice(sink, "kafka", "nats", "rabbitmq", "webhook", "sqs", "sns", "file")
	example, known := exampleURLs[sink]
	switch {
	case sink == "kafka" && url != "":
		return errors.New("--url needs --sink nats, rabbitmq, webhook, sqs, sns or file")
	case sink == "kafka":
	case !known:
		return errors.New("--sink must be kafka, nats, rabbitmq, webhook, sqs, sns or file")
	case brokersGiven:
		return errors.New("--sink " + sink + " takes --url, not --brokers")
	case sink == "sns" && url == "":
		return errors.New("--sink sns needs the ARN of the topic in --url")
	default:
		f.sink, f.url = sink, cmp.Or(url, example)
	}
	if f.sink == "file" {
		return f.completePath()
	}
	return nil
}

// SinkNotes says what the destination of a new file does not promise.
func SinkNotes(s config.Sink) []Line {
	const lacks = " keeps no order and drops no duplicates; one whose name ends with .fifo does"
	switch {
	case s.SQS != nil && !config.IsFIFO((*s.SQS)[0].URL):
		return []Line{{Label: "note", Text: "a standard queue" + lacks}}
	case s.SNS != nil && !config.IsFIFO((*s.SNS)[0].ARN):
		return []Line{{Label: "note", Text: "a standard SNS topic" + lacks}}
	}
	return nil
}

// completePath makes the path of the sink absolute, so that commands in any directory write to the same file.
func (f *File) completePath() error {
	if strings.Contains(f.url, "://") {
		return errors.New("--sink file takes a path in --url, or - for standard output")
	}
	beginsWithVariable := strings.HasPrefix(f.url, "${")
	if f.url == "-" || beginsWithVariable || filepath.IsAbs(f.url) {
		return nil
	}
	dir, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("--url must be an absolute path: %w", err)
	}
	f.url = filepath.Join(literal(dir), f.url)
	return nil
}

// stateless reports whether the sink allows no checkpoints, which the audit and replays need.
func (f *File) stateless() bool { return f.sink == "file" && config.IsStream(f.url) }

const secretVariable = "WALFERRY_WEBHOOK_SECRET"

// ChooseSecret gives a webhook the secret in the environment, or else a new one. It returns the variable that the file then refers to, if any.
func (f *File) ChooseSecret(env func(string) (string, bool)) (referred []string) {
	if f.sink != "webhook" {
		return nil
	}
	f.secret = ref(env, secretVariable)
	if f.secret != "" {
		return []string{secretVariable}
	}
	var key [32]byte
	_, _ = rand.Read(key[:]) // crypto/rand.Read never fails
	f.secret = "whsec_" + base64.StdEncoding.EncodeToString(key[:])
	return nil
}

// NameAfter names the database and its slot after the Postgres database that db connects to.
func (f *File) NameAfter(db config.Database) {
	conn, err := db.ConnConfig()
	if err != nil { // config.Parse reports an invalid DSN
		return
	}
	database := cmp.Or(conn.Database, conn.User, f.Name)
	f.database = database
	label := regexp.MustCompile(`[^a-z0-9_-]+`).ReplaceAllString(strings.ToLower(database), "-")
	f.Name = label[:min(len(label), maxName)]
	f.slot = slotOf(database)
}

const (
	maxName         = 63
	slotPrefix      = "walferry_"
	retentionSuffix = "_retain"
)

// slotOf returns a slot name that no other database of the server gets, also not for its retention slot. It ends with a hash unless it can
// have the database's name as it is.
func slotOf(database string) string {
	const maxSlot = maxName - len(retentionSuffix)
	slot := slotPrefix + regexp.MustCompile(`[^a-z0-9_]+`).ReplaceAllString(strings.ToLower(database), "_")
	unchanged := slot == slotPrefix+database
	if unchanged && len(slot) <= maxSlot && !strings.HasSuffix(slot, retentionSuffix) {
		return slot
	}
	sum := sha256.Sum256([]byte(database))
	suffix := fmt.Sprintf("_%x", sum[:4])
	return slot[:min(len(slot), maxSlot-len(suffix))] + suffix
}

// Succeed gives f the slot of the configuration in the environment, if there is one for the same database. A new slot would miss the events that
// wait in that one, which would keep WAL for ever. Call NameAfter first.
func (f *File) Succeed(env func(string) (string, bool)) {
	if ref(env, DSNVariable) == "" {
		return
	}
	if cfg, err := FromEnvironment(env); err == nil && cfg.Databases[0].Name == f.Name {
		f.slot = environmentSlot
	}
}

// Fit chooses the columns and the topic of f for the one outbox table of db, or for the first that its pattern matches. It fails if the table lacks
// something, but leaves a payload that it cannot find for the user to fill in. Its errors are *bridge.Error.
func (f *File) Fit(ctx context.Context, db database.DB) (lines []Line, err error) {
	err = setup.AsOwner(ctx, db, func(conn *pgx.Conn) error {
		if _, err := db.ResolveAll(ctx, conn); err != nil {
			return err
		}
		schema, name, _ := strings.Cut(slices.Concat(db.Database.Outbox, db.Database.Patterns)[0].Table, ".")
		t := replication.Table{Schema: schema, Name: name}
		tables, err := columnguess.Read(ctx, conn, t)
		if err != nil {
			return err
		}
		if len(tables[0].Columns) == 0 {
			return missing(ctx, conn, t)
		}
		lines, err = (&fitting{File: f, destination: db.Sink, conn: conn, table: tables[0], unused: tables[0].Columns}).run(ctx)
		return err
	})
	return lines, bridge.Explain(db.Database.Name, err)
}

// progress returns f.Progress as the configuration has it.
func (f *File) progress() config.ProgressOptions {
	p := f.Progress
	p.NullIsPending = slices.Contains(p.Pending, Null)
	p.Pending = slices.DeleteFunc(slices.Clone(p.Pending), func(value string) bool { return value == Null })
	return p
}

// progressYAML returns the block progress of a polled table, or "" if it has only defaults.
func (f *File) progressYAML() string {
	p := f.progress()
	var b strings.Builder
	line := func(key, value string) {
		if value != "" {
			fmt.Fprintf(&b, "          %s: %s\n", key, scalar(literal(value)))
		}
	}
	line("by", p.By)
	line("column", p.Column)
	heading := "          pending:\n"
	for _, value := range p.Pending {
		fmt.Fprintf(&b, "%s            - %s\n", heading, scalar(literal(value)))
		heading = ""
	}
	if p.NullIsPending {
		b.WriteString("          null_is_pending: true\n")
	}
	line("sent", p.Sent)
	line("sent_at", p.SentAt)
	line("where", p.Where)
	if !f.Polls || b.Len() == 0 {
		return ""
	}
	return "        progress: # how delivered rows are told from the others\n" + b.String()
}
