package decode

import "github.com/walferry/walferry/internal/event"

// Relation is a table as the stream has described it: with the name and the columns that it had when its next rows were written.
type Relation struct {
	OID          uint32
	Schema, Name string
	Columns      []string
}

// History knows earlier names of the outbox tables and of their columns, so that rows can be read which are older than the configuration.
type History interface {
	// Table returns the present name of an outbox table that r has under another name.
	Table(r Relation) (schema, name string, ok bool)
	// Column returns which column of r stands for a configured one that r lacks, or "" if its value is NULL. t is the configured table. The
	// answer holds for rows that commit before until, which is 0 if there is no answer.
	Column(t Table, r Relation, column string) (was string, until event.LSN)
}

// Guard decides whether a Decoder may skip rows and logical messages that are no events by its configuration. Decode returns its errors.
type Guard interface {
	// Watches is called for each description of a table. If source is false and it returns true, Row is called for the table's inserts.
	Watches(r Relation, source bool) bool
	Row(r Relation, at event.Position) error
	Message(prefix []byte, at event.Position) error
}

// payloadHistory is a History that also knows where the payloads were.
type payloadHistory interface {
	// FormerPayload returns the column of r that was last configured as the payload before the present one, or "". That holds for rows that
	// commit before until.
	FormerPayload(t Table, r Relation) (column string, until event.LSN)
}
