package poll

import (
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
)

// New returns the Database for db, which has source: poll. It connects to nothing.
func New(db database.DB) *Database {
	d := &Database{Poll: db.Database.Poll, Entry: Entry{db.Database.Name}, ConnConfig: db.ConnConfig, Store: db.Store, Key: db.CheckpointKey()}
	d.SaveEvery = db.Checkpoint.Interval
	if db.Letters != nil && db.Letters.PlaceID() != state.NoTopic {
		d.Letters = db.Letters.PlaceID()
	}
	for i, q := range db.Queries() {
		outbox := db.Database.Outbox[i]
		d.Tables = append(d.Tables, Table{Query: q, Progress: outbox.Progress, External: outbox.External})
	}
	return d
}
