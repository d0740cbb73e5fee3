package saga

import (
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
