package setup

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
)

// Register lists a database that is set up as a reader of its tables, so that no other walferry deletes rows before it has passed them.
// Events flow without that, so a failure is only a warning. Only `walferry run` releases rows, so Run does not call it.
func Register(ctx context.Context, o database.DB, did func(string)) {
	if len(o.Database.Outbox)+len(o.Database.Patterns) == 0 {
		return
	}
	s := &target{DB: o, did: did}
	defer s.close(ctx)
	if err := s.register(ctx); err != nil {
		did(fmt.Sprintf("warning: %s: %v (hint: %s)", readers.WhyRegister, err, readers.HowToRegister))
	}
}

func (s *target) register(ctx context.Context) (err error) {
	if err := s.connectOwner(ctx); err != nil {
		return err
	}
	if err := s.Resolve(ctx, s.owner); err != nil {
		return err
	}
	own, err := s.ConnConfig()
	if err != nil {
		return err
	}
	sql := readers.SchemaSQL
	if s.Admin != nil {
		sql += readers.GrantSQL(own.User)
	}
	if _, err := s.owner.Exec(ctx, sql); err != nil {
		return fmt.Errorf("create schema walferry_readers: %w", err)
	}
	list, err := readers.Read(ctx, s.owner, &s.Database)
	if err != nil {
		return err
	}
	if err := list.Register(ctx, s.owner, &s.Database); err != nil {
		return err
	}
	return list.ForgetFormer(ctx, s.owner, &s.Database)
}

// findReader schedules the database's entries among the readers for removal.
func (d *dropping) findReader(ctx context.Context) error {
	list, err := readers.Read(ctx, d.owner, &d.Database)
	if err == nil && list.Has(readers.NameOf(&d.Database)) {
		remove := func(ctx context.Context) error { return readers.Remove(ctx, d.owner, &d.Database) }
		d.add("its entry in schema walferry_readers", "another walferry may delete rows that this one has not sent", remove)
	}
	return err
}
