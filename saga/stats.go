package saga

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// Stats is what to alert on. The module saga/sagametrics shows it to Prometheus.
type Stats struct {
	// Sagas has each name that the engine defines, or that has an unfinished saga.
	Sagas map[string]Open

	// Overdue is how long ago the earliest timer, time limit or hold should have been handled. It grows if no [Engine.Run] does that.
	Overdue time.Duration

	// Failing counts the timers, time limits and holds whose last attempt has failed. The log says why.
	Failing int
}

// Open counts the unfinished sagas of one name.
type Open struct {
	Running, Compensating, Stuck int
	Oldest                       time.Duration // since its start
}

// Stats reads the tables, so it is the same in all instances. Its cost grows only with the number of unfinished sagas and holds.
func (e *Engine) Stats(ctx context.Context) (s Stats, err error) {
	err = e.transact(ctx, func(tx pgx.Tx) error {
		s = Stats{Sagas: map[string]Open{}}
		for _, name := range e.sagas.names() {
			s.Sagas[name] = Open{}
		}
		var batch pgx.Batch
		batch.Queue(`SELECT saga, count(*) FILTER (WHERE state = 'running'), count(*) FILTER (WHERE state = 'compensating'),
				count(*) FILTER (WHERE state = 'stuck'), clock_timestamp() - min(started_at)
			FROM ` + e.tables.Instances + ` WHERE state IN ('running', 'compensating', 'stuck') GROUP BY saga`).Query(s.scanOpen)
		for _, table := range e.tables.Timed() {
			// Sagas and barriers are found by the index on due_at. Another one on failures would slow down each step.
			failing := `SELECT count(*) FROM ` + table + ` WHERE due_at IS NOT NULL AND failures > 0`
			batch.Queue(`SELECT now() - least(min(due_at), now()), (` + failing + `) FROM ` + table).QueryRow(s.scanDue)
		}
		return tx.SendBatch(ctx, &batch).Close()
	})
	return s, explain("read statistics", err)
}

func (s *Stats) scanOpen(rows pgx.Rows) error {
	var name string
	var open Open
	_, err := pgx.ForEachRow(rows, []any{&name, &open.Running, &open.Compensating, &open.Stuck, &open.Oldest}, func() error {
		s.Sagas[name] = open
		return nil
	})
	return err
}

func (s *Stats) scanDue(row pgx.Row) error {
	var overdue time.Duration
	var failing int
	err := row.Scan(&overdue, &failing)
	s.Overdue = max(s.Overdue, overdue)
	s.Failing += failing
	return err
}
