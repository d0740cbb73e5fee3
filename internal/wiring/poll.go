package wiring

import "github.com/walferry/walferry/internal/source/poll"

// Polling returns the database of o, which must have source: poll. It connects to nothing.
func Polling(o Options) *poll.Database {
	db := &o.Database
	d := &poll.Database{Poll: db.Poll, Name: db.Name, ConnConfig: o.ConnConfig, Store: State(o), Key: o.CheckpointKey()}
	for i, q := range Queries(o) {
		d.Tables = append(d.Tables, poll.Table{Query: q, Progress: db.Outbox[i].Progress})
	}
	return d
}
