package event

// The headers of the Kafka records that walferry publishes. Their values are strings.
const (
	// HeaderID names the header with the event's ID: the id column of an outbox row, or the "id" member of a logical message.
	HeaderID = "id"
	// HeaderPosition is the default name of the header with the event's Position.
	HeaderPosition = "walferry-position"
	// HeaderSource names the header that marks an event as read from the outbox table instead of the WAL. Its value is SourceTable.
	HeaderSource = "walferry-source"
	SourceTable  = "table"
	// HeaderReplay names the header with the ID of the `walferry replay` run that published the Kafka record.
	HeaderReplay = "walferry-replay-id"
	// HeaderClaimCheck names the header that marks a record whose value is a ClaimCheck as JSON, instead of the payload.
	HeaderClaimCheck = "walferry-claim-check"
	// HeaderDatabase names the header of a claim check that says which database has the row, by its name in walferry's configuration.
	HeaderDatabase = "walferry-database"
	// HeaderTable names the header that tells the tenants' events with serial IDs apart. Its value is ENTRY/SCHEMA.TABLE. Inboxes store a hash of it.
	HeaderTable = "walferry-table"
)

// ClaimCheck refers to the outbox row of an event whose payload is too large for a Kafka record. The consumer reads the payload from that row.
type ClaimCheck struct {
	Schema string `json:"schema"`
	Table  string `json:"table"`
	ID     string `json:"id"`
}
