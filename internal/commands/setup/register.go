package setup

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Register lists a database that is set up as a reader of its tables, so that no other walferry deletes rows before it has passed them.
// Events flow without that, so a failure is only a warning. Only `walferry run` releases rows, so Run does not call it.
// It creates a list that somebody else's publication would contain only if subscribersReady is true, and there is another reader.
func Register(ctx context.Context, db database.DB, subscribersReady bool, did func(string)) {
	if !hasTables(db.Database) {
		return
	}
	s := &target{DB: db, did: did}
	defer s.close(ctx)
	switch err := s.register(ctx, subscribersReady); {
	case match.SQLState(pgerrcode.InsufficientPrivilege)(err):
		did(fmt.Sprintf("note: %s: role %s may not write to schema walferry_readers (hint: %s)", readers.WhyRegister, s.ownerRole(), readers.HowToRegister))
	case err != nil:
		did(fmt.Sprintf("warning: %s: %v (hint: %s)", readers.WhyRegister, err, readers.HowToRegister))
	default:
		s.releaseOwner()
	}
}

func hasTables(db config.Database) bool { return len(db.Outbox)+len(db.Patterns) > 0 }

func (s *target) register(ctx context.Context, subscribersReady bool) error {
	if err := s.connectOwner(ctx); err != nil {
		return err
	}
	publications, err := wouldPublish(ctx, s.DB, s.owner, listTables)
	if err != nil {
		return err
	}
	if len(publications) > 0 {
		shares, err := s.sharesTable(ctx)
		if err != nil {
			return err
		}
		if !shares || !subscribersReady {
			s.did("note: " + readers.WhyOmitted(publications))
			return nil
		}
	}
	if _, err := s.DB.Resolve(ctx, s.owner); err != nil {
		return err
	}
	own, err := s.DB.ConnConfig()
	if err != nil {
		return err
	}
	sql := readers.SchemaSQL
	if s.DB.Admin != nil {
		sql += readers.GrantSQL(own.User)
	}
	if err := searchpath.Exec(ctx, s.owner, sql); err != nil {
		return fmt.Errorf("create schema walferry_readers: %w", err)
	}
	list, err := readers.Read(ctx, s.owner, &s.DB.Database)
	if err != nil {
		return err
	}
	if err := list.Register(ctx, s.owner, &s.DB.Database); err != nil {
		return err
	}
	if !list.Has(readers.NameOf(&s.DB.Database)) { // it has the entries from before the registration
		s.noteAbsent(ctx, list)
	}
	return list.ForgetFormer(ctx, s.owner)
}

// noteAbsent tells a new reader of those that may have come with a copy of the database. It removes none, because they look the same after a
// failover or a move.
func (s *target) noteAbsent(ctx context.Context, list *readers.List) {
	list.Expect(s.DB.Neighbours())
	absent, _ := list.Absent(ctx, s.owner) // `walferry prune` names them too
	for _, e := range absent {
		s.did("note: " + e.Reader + " is listed as a reader, but does not seem to run here. No row is deleted before it has passed it. " + e.HowToForget())
	}
}

// findReader schedules the database's entries among the readers for removal.
func (d *dropping) findReader(ctx context.Context) error {
	list, err := readers.Read(ctx, d.owner, &d.DB.Database)
	name := readers.NameOf(&d.DB.Database)
	if err != nil || !list.Has(name) {
		return err
	}
	may, err := d.ask(ctx, "the permissions on schema walferry_readers", "/* walferry:role */ select has_table_privilege('walferry_readers.tables', 'DELETE')")
	switch {
	case err != nil:
	case may:
		remove := func(ctx context.Context) error { return readers.Remove(ctx, d.owner, &d.DB.Database) }
		d.add("its entry in schema walferry_readers", "another walferry may delete rows that this one has not sent", remove)
	default:
		d.did("its entry in schema walferry_readers stays, and keeps another walferry from deleting rows: run this again with --admin-dsn")
	}
	return err
}

// noteOthers names the slots and the readers that stay although the configuration does not have them. After an uninstall, nothing else would.
func (d *dropping) noteOthers(ctx context.Context) error {
	leftovers, err := readers.Leftovers(ctx, d.owner, &d.DB.Database, d.DB.Entries)
	if err != nil {
		return err
	}
	list, err := readers.Read(ctx, d.owner, &d.DB.Database)
	if err != nil {
		return err
	}
	others := list.Except(d.DB.Neighbours())
	for _, l := range leftovers {
		others = slices.DeleteFunc(others, l.IsReader)
		d.did("warning: " + l.String())
	}
	for _, reader := range others {
		d.did(reader + " stays: it is a reader of this database that the configuration does not have")
	}
	return nil
}
