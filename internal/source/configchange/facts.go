package configchange

import (
	"slices"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/history"
)

// File is what a configuration says about one entry of databases, with the flags of the command.
type File struct {
	Name        string
	Slot        string // "" with polling
	Publication string
	Polls       bool
	Sources     *history.Config
	Deletes     []string // the tables with progress.by: delete
	HasStore    bool
	Letters     string // the place of the dead letters, or ""
	Record      Record // what a leader with this file records

	AdoptSlot bool
	AcceptGap bool
}

// Deployment is what is known of the deployment that has the file's name or slot.
type Deployment struct {
	// InStore says that the file's store has a checkpoint for its name and slot, or a copy of the progress of its poller.
	InStore bool
	// Recorded is nil if no leader has recorded its destination in this cluster.
	Recorded *Record
	// Readers are the slots and the pollers of the Postgres database, including the file's own.
	Readers []Reader
	// Forbidden names the kinds of objects that the role may not list, such as "replication slots".
	Forbidden []string
	// PublicationMissing says that the file's publication does not exist.
	PublicationMissing bool
	// Tables says what has become of the tables that the deployment has published.
	Tables history.Tables
	// EmptyPayloads are the changes of a payload column for which a row that may wait has a value only in the former column.
	EmptyPayloads []history.PayloadChange
	// DecodesBacklog says that those rows would come from the slot, and not from the table. It is known only if there are EmptyPayloads.
	DecodesBacklog bool
	Polling        Polling
	// Move is nil unless the file may move a topic to or from this entry whose events have no rows.
	Move *Move
}

// Move says that one entry stops publishing a topic, and another one begins to.
type Move struct {
	From, To string // the names of the entries
	Table    string // whose rows are deleted at once; "" for logical messages
	// Uncertain says that an entry names its topics in another way now, so that its former patterns cannot be compared with the new ones.
	Uncertain bool
}

// Reader is a slot that exists, or a poller that has not been switched to the WAL.
type Reader struct {
	Slot   string // "" for a poller
	Active bool   // a process has the slot or the lease
	Lost   bool   // Postgres has invalidated the slot
	// Names has the name of a poller. For a slot it has those under which a store has its checkpoint; they are read only without InStore.
	Names       []string
	Publication string   // whose comment is about the slot; "" if none is
	Tables      []string // names and patterns
	Prefixes    []string // of logical messages
	Deletes     []string // those of Tables whose rows a poller deletes when it has sent them
	StateIn     string   // the kind of broker that kept the slot's checkpoint at the last `walferry init`, or ""
	InFile      bool     // another entry of the file has the slot or the poller
}

// slot returns the reader of a slot, or nil if that does not exist.
func (d Deployment) slot(name string) *Reader {
	for i, r := range d.Readers {
		if r.Slot != "" && r.Slot == name {
			return &d.Readers[i]
		}
	}
	return nil
}

// Polling has the facts about the progress of a poller.
type Polling struct {
	// Exists says that Postgres has progress under the file's name.
	Exists bool
	// Letters is the place of the last configuration's dead letters. It is "" if that had none, or has not published anything.
	Letters string
	Left    []LeftTable
	Tables  []PolledTable
}

// LeftTable is a table that the last configuration polled, that the file does not have, and that may have pending rows.
type LeftTable struct {
	Name    string // quoted
	Certain bool   // a pending row was found; otherwise the former progress cannot be read
}

// PolledTable says how the last configuration and the file differ about the rows of a table.
type PolledTable struct {
	Name string // quoted

	FormerBy     string // the last progress.by
	Unreadable   bool   // the former progress cannot be read any more
	CountsAsSent bool   // a pending row would count as sent
	LeftAlone    bool   // a pending row would be neither pending nor sent
	Repeated     bool   // a sent row would be pending

	// The counts are 0 unless progress.where has changed. Due is 0 too if there was none.
	FormerWhere   string
	Due, HeldBack source.RowCount

	Rival     string // the name of a poller that would take rows from this one, or the reverse
	RivalDoes string // what it does with the rows, such as "marked"
}

// own returns the reader with the file's slot, or the poller with its name.
func (d Deployment) own(f File) (_ Reader, exists bool) {
	for _, r := range d.Readers {
		if r.Slot == f.Slot && (!f.Polls || r.Names[0] == f.Name) {
			return r, true
		}
	}
	return Reader{}, false
}

func (r Reader) reads(table string) bool {
	return slices.ContainsFunc(r.Tables, func(pattern string) bool { return decode.Match(pattern, table) })
}
