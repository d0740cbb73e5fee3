package setup

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// These are the parts of Run that `walferry repair` needs before and after it closes a gap.

// Objects creates what a slot needs and is missing: the role, the broker's objects, the store, the tables and the publication.
func Objects(ctx context.Context, db database.DB, did func(string)) error {
	s := &setup{target: target{DB: db, did: did}}
	defer s.close(ctx)
	store := func(ctx context.Context) error {
		if err := s.reachBroker(ctx, false); err != nil {
			return err
		}
		return s.DB.PrepareCheckpoints(ctx, s.server.SystemID, did)
	}
	notPolled := func(ctx context.Context) error {
		_, err := s.hasSwitched(ctx) // a repair accounts for the rows since a switch as for any others
		return err
	}
	return commands.Steps(ctx, s.connect, notPolled, s.checkSources, s.ensureReplicationRole, store, s.ensureTables, s.grantSelect)
}

// Access lets the administrator create walferry's role if it is missing, and grant it its rights on the objects that exist.
func Access(ctx context.Context, db database.DB, did func(string)) error {
	s := &target{DB: db, did: did}
	defer s.close(ctx)
	if err := s.connect(ctx); err != nil {
		return err
	}
	if err := s.ensureRole(ctx, db.Database.Slot != ""); err != nil {
		return err
	}
	if _, inPostgres := db.Store.(state.Tables); inPostgres {
		if err := s.DB.PrepareCheckpoints(ctx, s.server.SystemID, did); err != nil {
			return err
		}
	}
	if db.Database.Polls() {
		return s.grantPolling(ctx)
	}
	return nil
}

// Finish is Run and Register for a database whose slot agrees with its checkpoint. It tells did only of the retention slot and the registration.
func Finish(ctx context.Context, db database.DB, did func(string)) error {
	s := &setup{target: target{DB: db, did: did}}
	err := commands.Steps(ctx, s.connect, s.connectOwn, s.look, s.prepareUpkeep, s.endFailover, s.ensureRetention, s.prepareCatchUp)
	s.close(ctx)
	if err == nil {
		Register(ctx, db, false, did)
	}
	return err
}

// WithRows returns a message for each of these tables that has rows, or may have. A pattern stands for the tables that match it.
func WithRows(ctx context.Context, db database.DB, among []config.Outbox) (found []string, err error) {
	s := &setup{target: target{DB: db}}
	defer s.close(ctx)
	if err := s.connectOwner(ctx); err != nil {
		return nil, err
	}
	resolved, err := s.DB.ResolveAll(ctx, s.owner)
	if err != nil {
		return nil, err
	}
	var tables []replication.Table
	for _, q := range resolved.Queries() {
		name := q.Table.Schema + "." + q.Table.Name
		if slices.ContainsFunc(among, func(t config.Outbox) bool { return decode.Match(t.Table, name) }) {
			tables = append(tables, database.Published(q.Table))
		}
	}
	return s.withRows(ctx, tables)
}

// CountRows counts the rows of the outbox tables that exist. It uses the administrator's connection if there is one.
func CountRows(ctx context.Context, db database.DB) (total int64, err error) {
	s := &setup{target: target{DB: db}}
	defer s.close(ctx)
	if err := s.connectOwner(ctx); err != nil {
		return 0, err
	}
	if s.resolved, err = s.DB.ResolveAll(ctx, s.owner); err != nil {
		return 0, err
	}
	if _, err := s.owner.Exec(ctx, "begin read only; set local lock_timeout = '10s'; set local row_security = off;"+searchpath.Fixed); err != nil {
		return 0, err
	}
	connect := func(ctx context.Context) (*pgx.Conn, error) { return s.DB.PG.ConnectAs(ctx, s.owner.Config()) }
	err = table.GivingWay(ctx, s.owner, connect, func() (err error) {
		total, err = s.countRows(ctx)
		return err
	})
	return total, err
}

// CheckTablesExist fails with replication.ErrNoTable if a table of the configuration is missing.
func CheckTablesExist(ctx context.Context, db database.DB) error {
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		s := &target{DB: db, owner: conn}
		_, tables := db.Tables()
		for _, t := range tables {
			exists, err := s.hasTable(ctx, t)
			if err != nil {
				return err
			}
			if !exists {
				return &hint.Error{Reason: fmt.Sprintf("table %s does not exist", t), Hint: "run the migration that creates it", Err: replication.ErrNoTable}
			}
		}
		return nil
	})
}
