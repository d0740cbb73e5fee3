package confignew

import (
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/commands/columnguess"
)

// framework is what the names of columns alone do not say about the table of a library. docs/reference/tables.md names
// the same ones.
type framework struct {
	columns            string // simplified names that identify it
	id, topic, headers string // its names for these columns
	prefix             string // of the table's name, before that of the topic
	oddTypes           bool   // its types may have characters that the name of a topic must not have
	// workQueue is true if walferry cannot replace the framework as the reader of the table. A row that walferry marks
	// or deletes is then work that the framework never retries.
	workQueue bool
	note      string // what the table is
	advice    string // what works
}

const (
	triggerRecipe  = "see docs/guides/records.md#reshape-events-with-a-trigger"
	separateOutbox = "run this command without --table, and insert events into the table outbox"
)

// frameworkOf returns the framework that has created a table, or the zero value.
func frameworkOf(columns columnguess.Columns) framework {
	for _, f := range []framework{
		{
			columns: "listenerid serializedevent", oddTypes: true, workQueue: true,
			note: "this is the work queue of Spring Modulith, not an outbox. It has a row for each listener, also for internal events, " +
				"and none for an event without a listener, as when externalization is off",
			advice: separateOutbox + " from a synchronous @EventListener, which runs in the publisher's transaction",
		},
		{
			columns: "messagetype body destinationaddress", oddTypes: true,
			note: "this is the table of MassTransit: the value is its envelope, and messages for all destinations go to the same topic",
			advice: "call DisableDeliveryService(). Its consumers still send and delete the rows that have an InboxMessageId. " +
				"To leave those out, or to map topics, " + triggerRecipe,
		},
		{
			columns: "name group content statusname retries expiresat", topic: "name", workQueue: true,
			note:   "this is the work queue of the messages that CAP has received, not an outbox",
			advice: separateOutbox,
		},
		{
			columns: "name content statusname retries expiresat", topic: "name", workQueue: true,
			note:   "this is the work queue of CAP, which always sends the rows itself: walferry publishes a second copy, in its wrapper and without any delay",
			advice: "to replace CAP, " + separateOutbox + ". To unwrap the copy, " + triggerRecipe,
		},
		{
			columns: "offset uuid payload metadata", headers: "metadata", prefix: "watermill_",
			note:   "this is a table of Watermill. If the rows are for its forwarder, the value is the forwarder's envelope",
			advice: "stop the forwarder. To unwrap the envelope, " + triggerRecipe,
		},
		{
			columns: "destination headers payload published",
			id:      "dbid", // if the table has it, the column id is empty in each row
			note:    "this is the table of Eventuate Tram, whose consumers expect a wrapper around the payload, and PARTITION_ID as the key",
			advice:  "stop its CDC service. To build such records, " + triggerRecipe,
		},
	} {
		if !slices.ContainsFunc(strings.Fields(f.columns), func(name string) bool { return len(columns.Named(name)) == 0 }) {
			return f
		}
	}
	return framework{}
}
