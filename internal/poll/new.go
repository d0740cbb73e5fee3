package poll

import (
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/source/configchange"
)

// New returns the Database for db, which has source: poll. It connects to nothing.
func New(db database.DB) *Database {
	d := &Database{Poll: db.Database.Poll, Entry: Entry{db.Database.Name}, ConnConfig: db.PG.Target, Store: db.Store, Key: db.CheckpointKey()}
	d.File = func() configchange.File { return database.FileOf(db) }
	d.SaveEvery = db.Checkpoint.Interval
	d.Letters = database.LettersPlace(db)
	guard := cascades.NewGuard(db.Settings)
	for i, outbox := range db.Database.Outbox { // polling has no patterns
		q := db.Query(i)
		q.OrderColumn = outbox.OrderColumn // Table.order has its own default
		q.Inferred = false
		d.Tables = append(d.Tables, Table{Query: q, Progress: outbox.Progress, External: outbox.External, guard: guard})
	}
	return d
}
