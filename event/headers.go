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
)
