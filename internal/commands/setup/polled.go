package setup

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
)

// BeforeSlot is Run up to the slot, for a database that is polled so far.
func BeforeSlot(ctx context.Context, db database.DB, did func(string)) error {
	if err := CheckSubscribersOfRepair(ctx, db, did); err != nil { // polling has had all tables, unless one was dropped
		return err
	}
	s := &setup{target: target{DB: db, did: did}}
	defer s.close(ctx)
	return commands.Steps(ctx, s.connect, s.ensureReplicationRole, s.prepareState, s.ensureTables)
}

// CheckBeforeSlot fails if BeforeSlot would lack a right in Postgres. It tries the statements in a transaction that it rolls back.
func CheckBeforeSlot(ctx context.Context, db database.DB) error {
	s := &setup{target: target{DB: db, did: func(string) {}}}
	defer s.close(ctx)
	_, s.tables = s.DB.Tables()
	begin := func(ctx context.Context) error {
		_, err := s.owner.Exec(ctx, "begin; set local lock_timeout = '10s'")
		return err
	}
	if err := commands.Steps(ctx, s.connect, begin, s.ensureReplicationRole); err != nil {
		return err
	}
	err := s.tryPublication(ctx)
	_, _ = s.owner.Exec(ctx, "rollback") // if it fails, closing the connection does the same
	if err != nil {
		return s.explainPublish(ctx, fmt.Errorf("set up publication %q: %w", s.DB.Database.Publication, err), s.tables, s.grantCreateSQL())
	}
	return nil
}

// readPolling returns the record of polling under the name of a database that reads the WAL, or nil.
func (s *target) readPolling(ctx context.Context) (*poll.Record, error) {
	return poll.Entry{Name: s.DB.Database.Name}.Find(ctx, s.owner)
}

// switchedSlot returns the name of the slot that `walferry switch-to-wal` makes.
func (s *target) switchedSlot() string {
	return (&config.Database{Name: s.DB.Database.Name, Source: config.SourcePoll}).StateName()
}

// findCutover schedules what is left of polling for removal, with the slot that has taken its place.
func (d *dropping) findCutover(ctx context.Context) error {
	if d.DB.Database.Slot != d.switchedSlot() {
		return nil
	}
	r, err := d.readPolling(ctx)
	if err == nil && r != nil && r.Switched != "" {
		remove := func(ctx context.Context) error { return (poll.Entry{Name: d.DB.Database.Name}).Remove(ctx, d.owner) }
		d.add("the end of polling in schema walferry_poll", "polling can begin again, with all rows that are not marked", remove)
	}
	return err
}

// hasSwitched reports whether `walferry switch-to-wal` has ended the polling under this name. It fails if polling has not ended, or if the
// configuration names another slot than that of the switch.
func (s *target) hasSwitched(ctx context.Context) (bool, error) {
	switch r, err := s.readPolling(ctx); {
	case err != nil, r == nil:
		return false, err
	case r.Switched == "":
		return false, source.ErrStillPolled
	case s.DB.Database.Slot != s.switchedSlot():
		return false, hint.Errorf("set slot: "+s.switchedSlot(), "`walferry switch-to-wal` has made another slot, which has the events since then")
	}
	return true, nil
}
