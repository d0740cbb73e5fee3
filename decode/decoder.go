package decode

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// Kind classifies a decoded pgoutput message.
type Kind uint8

const (
	// Skip is a message without an event, such as a row of another table, an UPDATE, or the description of a type.
	Skip Kind = iota
	// Begin is the start of a committed transaction; Change.CommitLSN and CommitTime are set.
	Begin
	// Row is an insert into an outbox table; Change.Event is set.
	Row
	// Message is a transactional logical message with the outbox prefix; Change.Event is set.
	Message
	// Commit is the end of the transaction; Change.EndLSN may be confirmed once all of its events are acknowledged.
	Commit
	// NonTransactional is a logical message with the outbox prefix outside of a transaction. It is not an event, because Postgres
	// sends it even if the transaction that wrote it aborts.
	NonTransactional
)

// Change is one decoded pgoutput message. It is valid until the next Decode, and only while the bytes passed to Decode are unchanged. Fields that do
// not apply to its Kind are undefined.
type Change struct {
	Kind       Kind
	CommitLSN  event.LSN // Begin only: start of the commit record
	EndLSN     event.LSN // Commit only: end of the commit record, the confirmable LSN
	CommitTime time.Time // Begin and Commit: by Postgres' clock
	Event      Event
}

// Event is an outbox row or a logical message. Its byte slices are valid only as long as the Change that contains it.
type Event struct {
	Position  event.Position
	XID       uint32    // the transaction that wrote it; of a row that was read from its table, its xmin; 0 if unknown
	Committed time.Time // commit time by Postgres' clock; zero if unknown
	Source    int       // index in Config.Tables; for logical messages, len(Config.Tables) plus the index in Config.Messages
	Layout    *Layout   // names and types of the columns; Value returns their values

	ID             []byte // never nil
	AggregateType  []byte // nil if no column has the role
	AggregateID    []byte // nil if no column has the role, and for NULL in a column that is Nullable
	Type           []byte // nil if the column is NULL or not configured
	Payload        []byte // nil: NULL, a tombstone
	PayloadHex     bool   // Payload is a bytea in Postgres' hex form, \x…
	Headers        []Header
	Omitted        int // number of bytes that Abridge cut from oversized values; they count towards the Kafka record's size
	PayloadOmitted int // how many of them were cut from the payload
}

// ContractError reports a row or logical message that does not have the required outbox format, and so can never be published. The error message
// contains names and positions, never values.
type ContractError struct {
	Position event.Position
	Source   int    // as Event.Source
	Where    string // outbox table or message prefix
	Column   string // column or JSON member; may be empty
	Reason   string
	ID       string // the event's id; empty if it cannot be read
	AllRows  bool   // every row of the table has this error
	TooLarge bool   // the message was not read because of its size

	// InFormerColumn says that the row has its payload only in the column of an earlier configuration.
	InFormerColumn bool
}

func (e *ContractError) Error() string {
	where := strings.TrimSuffix(e.Where+"."+e.Column, ".") // there may be no column
	return fmt.Sprintf("event %s breaks the outbox contract: %s: %s", e.Position, where, e.Reason)
}

// Why returns column and reason, without the event's position and table.
func (e *ContractError) Why() string { return strings.TrimSpace(e.Column + " " + e.Reason) }

// Config says which rows and logical messages are events, and supplies the server identity for their positions.
type Config struct {
	Tables []Table
	// OIDs are the current OIDs of Tables. They identify the rows that were written under an earlier name of the table.
	OIDs     []uint32
	Messages []Messages // the first entry whose prefix matches applies
	SystemID string
	// Timeline returns the timeline of a commit LSN. It is called once per transaction.
	Timeline func(event.LSN) uint32
	// MaxRecord is the maximum size of a Kafka record in bytes. Abridge truncates longer values.
	MaxRecord int
	// CompleteIDs exempts event ids from truncation when Abridge shortens an oversized message.
	CompleteIDs bool
	// Unread, if not nil, is called for a transactional message that looks like events, but whose prefix is not in Messages.
	Unread func(prefix []byte)
	// Updated, if not nil, is called with schema.table for an UPDATE that is known to have changed a configured column of an outbox row.
	Updated func(table string)
	History History // may be nil
	Guard   Guard   // may be nil
}

// Decoder reads the messages of one replication connection, in order. It is not safe for concurrent use. Each connection needs its own
// Decoder, because Postgres describes relations once per connection.
type Decoder struct {
	cfg       Config
	relations map[uint32]*relation
	domains   map[uint32]uint32 // the base types of domains over bytea, json, jsonb and oid
	saved     bool              // the messages come from EachSaved
	open      bool              // between BEGIN and COMMIT
	txn       Transaction       // the open transaction, or else the most recent one
	change    Change
	messages  []prefixed // by index in Config.Messages
	array     array      // the logical message whose events are being decoded
	unmapped  []byte     // scratch space for the values of columns that are not configured
	large     *abridger  // shortens the oversized message that is arriving in parts; nil if there is none
	updates   *updates   // nil until Config.Updated needs it

	// Abridge sets these fields when it has shortened an oversized message, for the next call of Decode.
	content *members // the already parsed content of a logical message; nil if the content is still in the message
	omitted []int    // bytes that were dropped from the values of a row, by index in Columns
	dropped int      // bytes that were dropped from the end of an array
}

// NewDecoder returns a Decoder at the start of a stream.
func NewDecoder(cfg Config) *Decoder {
	d := &Decoder{cfg: cfg, relations: map[uint32]*relation{}, domains: map[uint32]uint32{}}
	for i, m := range cfg.Messages {
		d.messages = append(d.messages, newPrefixed(len(cfg.Tables)+i, m.Members, &d.change.Event))
	}
	return d
}

// Decode parses one pgoutput message. After a *ContractError the Decoder remains usable; after a *MalformedError it does not.
//
// A logical message may have several events. Decode returns one at a time: see More.
func (d *Decoder) Decode(wal []byte) (*Change, error) {
	if d.More() {
		return d.result(d.arrayRow())
	}
	r := reader{b: wal}
	d.change.Kind, d.array.row, d.array.b = Skip, nil, nil
	kind := r.uint8()
	if !d.open && strings.IndexByte("CIUDT", kind) >= 0 {
		return nil, r.malformed("it stands outside of a transaction")
	}
	var err error
	switch kind { // the cases cover every message type of pgoutput protocol version 1
	case 'B':
		err = d.begin(&r)
	case 'C':
		err = d.commit(&r)
	case 'R':
		err = d.readRelation(&r)
	case 'Y':
		err = d.readType(&r)
	case 'I':
		err = d.insert(&r)
		d.txn.Next.Index++
	case 'M':
		err = d.message(&r)
	case 'U':
		d.update(&r)
		fallthrough
	case 'D', 'T': // UPDATE, DELETE, TRUNCATE
		d.txn.Next.Index++
	case 'O': // the origin of a replicated transaction
	default:
		err = r.malformed("unknown type in protocol version 1")
	}
	d.Discard()
	return d.result(err)
}

func (d *Decoder) result(err error) (*Change, error) {
	if err != nil {
		return nil, err
	}
	return &d.change, nil
}

func (d *Decoder) begin(r *reader) error {
	lsn, committed, xid := event.LSN(r.uint64()), pgTime(r.uint64()), r.uint32()
	if d.open {
		return r.malformed("a transaction begins inside another")
	}
	d.open, d.txn = true, Transaction{event.Position{SystemID: d.cfg.SystemID, CommitLSN: lsn}, xid, committed}
	if d.cfg.Timeline != nil {
		d.txn.Next.Timeline = d.cfg.Timeline(lsn)
	}
	d.change.Kind, d.change.CommitLSN, d.change.CommitTime = Begin, lsn, committed
	return r.end()
}

func (d *Decoder) commit(r *reader) error {
	r.uint8() // flags, unused
	lsn, end, committed := event.LSN(r.uint64()), event.LSN(r.uint64()), pgTime(r.uint64())
	if err := r.end(); err != nil {
		return err
	}
	if lsn != d.txn.Next.CommitLSN {
		return r.malformed(fmt.Sprintf("COMMIT %s does not belong to BEGIN %s", lsn, d.txn.Next.CommitLSN))
	}
	if end <= lsn {
		return r.malformed(fmt.Sprintf("commit record %s ends at %s", lsn, end))
	}
	d.open = false
	d.change.Kind, d.change.EndLSN, d.change.CommitTime = Commit, end, committed
	return nil
}

func (d *Decoder) insert(r *reader) error {
	oid := r.uint32()
	rel := d.relations[oid]
	if rel == nil || r.short {
		return r.malformed(fmt.Sprintf("row of relation %d, which was never described", oid))
	}
	if rel.watched != nil {
		return d.cfg.Guard.Row(*rel.watched, d.txn.Next)
	}
	if rel.source < 0 {
		return nil
	}
	d.startEvent(rel.source, rel.layout)
	if d.lacksColumn(rel) {
		if d.saved {
			_ = rel.read(r) // the caller needs the key, if it can be read
		}
		err := d.contract(rel.missing, "is not among the columns that Postgres sends")
		err.AllRows = true
		return err
	}
	if err := rel.read(r); err != nil {
		return err
	}
	d.rememberInsert(oid, rel)
	if err := d.finishEvent(Row, d.omitted); err != nil {
		return err
	}
	return d.checkFormerPayload(rel)
}

// startEvent resets d.change.Event for a new event. The caller then stores the column values through the layout.
func (d *Decoder) startEvent(source int, layout *Layout) {
	d.change.Event = Event{Position: d.txn.Next, XID: d.txn.XID, Committed: d.txn.Committed, Source: source, Layout: layout, Headers: d.change.Event.Headers[:0]}
}

// finishEvent completes the current event once its column values are stored, and fails if a required value is NULL. omitted holds the number of bytes
// that were cut from each value, by index in Columns.
func (d *Decoder) finishEvent(kind Kind, omitted []int) error {
	ev, columns := &d.change.Event, d.change.Event.Layout.Columns
	if null := ev.Layout.Finish(); null >= 0 {
		err := d.contract(columns[null].Name, "is NULL or missing")
		err.ID = string(ev.ID)
		return err
	}
	for i, n := range omitted {
		if i == RolePayload {
			if ev.PayloadHex {
				n /= 2
			}
			ev.PayloadOmitted = n
		}
		if i != RoleAggregateType && i != RoleType || columns[i].Header != "" { // these two columns add to the Kafka record's size only as headers
			ev.Omitted += n
		}
	}
	d.change.Kind = kind
	return nil
}

// Transaction describes a Postgres transaction whose COMMIT has not been decoded yet.
type Transaction struct {
	Next      event.Position // the position that the transaction's next change will get
	XID       uint32
	Committed time.Time // commit time by Postgres' clock
}

// Transaction returns the open transaction; ok is false if there is none.
func (d *Decoder) Transaction() (t Transaction, ok bool) { return d.txn, d.open }

// Event returns the event of the last Decode. After a *ContractError, it has the values that could be read.
func (d *Decoder) Event() *Event { return &d.change.Event }

// Where returns the name of the table, or the message prefix, that the event of the last Decode comes from.
func (d *Decoder) Where() string {
	if l := d.change.Event.Layout; l.Table != "" {
		return l.Schema + "." + l.Table
	}
	return d.cfg.Where(d.change.Event.Source)
}

func (d *Decoder) contract(column, reason string) *ContractError {
	return &ContractError{Position: d.txn.Next, Source: d.change.Event.Source, Where: d.Where(), Column: column, Reason: reason}
}

// Where returns the configured name of the outbox table, or the message prefix, of an Event.Source.
func (c *Config) Where(source int) string {
	if source < len(c.Tables) {
		return c.Tables[source].Schema + "." + c.Tables[source].Name
	}
	return "logical message " + c.Messages[source-len(c.Tables)].Prefix
}

// Attributes returns the names and types of all columns, in tuple order, if wal is an insert into an outbox table. Call it after Decode.
func (d *Decoder) Attributes(wal []byte) (names []string, types []Type) {
	if r := (reader{b: wal}); r.uint8() == 'I' {
		if rel := d.relations[r.uint32()]; rel != nil {
			return rel.names, rel.types
		}
	}
	return nil, nil
}

func pgTime(micros uint64) time.Time { return time.UnixMicro(int64(micros) + pgoutput.Epoch) }

func (c *Config) find(oid uint32, schema, name string) (int, Table) {
	i := slices.IndexFunc(c.Tables, func(t Table) bool { return t.Schema == schema && t.Name == name })
	if i < 0 {
		i = slices.Index(c.OIDs, oid)
	}
	if i >= 0 {
		return i, c.Tables[i]
	}
	if i = slices.IndexFunc(c.Tables, func(t Table) bool { return t.Matches(schema, name) }); i < 0 {
		return i, Table{}
	}
	return i, Table{schema, name, c.Tables[i].Columns}
}

// Value returns the value of the column with index i in Layout.Columns, as Postgres prints it, or nil for NULL.
func (ev *Event) Value(i int) []byte {
	if i < StandardRoles {
		return *ev.field(i)
	}
	return *ev.Layout.fields[i]
}

func (ev *Event) field(role int) *[]byte {
	return [StandardRoles]*[]byte{&ev.ID, &ev.AggregateType, &ev.AggregateID, &ev.Type, &ev.Payload}[role]
}
