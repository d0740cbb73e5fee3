package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/replication"
)

// sharedSchema is a schema in which each deployment of a database has an entry. It is dropped with
// the last entry, but only by its owner.
type sharedSchema struct {
	entries replication.Table
	remove  func(context.Context) error // it drops the schema only if there is still no entry
	mayDrop bool
}

// mayDropSQL has no row if the table is missing, or if the role may not read it.
const mayDropSQL = `/* walferry:owner */ select pg_has_role(relowner, 'USAGE')
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace
	where nspname = $1 and relname = $2 and has_schema_privilege(s.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT')`

// emptySchemas returns the shared schemas that are known to have no entry.
func (d *dropping) emptySchemas(ctx context.Context) (empty []sharedSchema, _ error) {
	db := &d.DB.Database
	for _, s := range []sharedSchema{
		{
			entries: replication.Table{Schema: readers.Schema, Name: "tables"},
			remove:  func(ctx context.Context) error { return readers.Remove(ctx, d.owner, db) },
		},
		{
			entries: replication.Table{Schema: "walferry_poll", Name: "pollers"},
			remove:  func(ctx context.Context) error { return (poll.Entry{Name: db.Name}).Remove(ctx, d.owner) },
		},
	} {
		var hasEntry bool
		err := d.owner.QueryRow(ctx, mayDropSQL, s.entries.Schema, s.entries.Name).Scan(&s.mayDrop)
		if err == nil {
			err = d.owner.QueryRow(ctx, "/* walferry:entries */ select exists (select from "+s.entries.String()+")").Scan(&hasEntry)
		}
		switch {
		case errors.Is(err, pgx.ErrNoRows):
		case err != nil:
			return nil, fmt.Errorf("look for entries in %s: %w", s.entries, err)
		case !hasEntry:
			empty = append(empty, s)
		}
	}
	return empty, nil
}

// findEmptySchemas schedules the schemas that an earlier drop had no right to remove.
func (d *dropping) findEmptySchemas(ctx context.Context) error {
	empty, err := d.emptySchemas(ctx)
	for _, s := range empty {
		if s.mayDrop {
			d.add("the empty schema "+s.entries.Schema, "", func(ctx context.Context) error { return d.dropSchema(ctx, s) })
		}
	}
	return err
}

// errInUse is no failure of a drop, because nothing of the deployment is left.
var errInUse = errors.New("it is in use, or other objects depend on it")

func (d *dropping) dropSchema(ctx context.Context, s sharedSchema) error {
	if err := s.remove(ctx); err != nil {
		return err
	}
	stays, err := d.ask(ctx, "schema "+s.entries.Schema, "/* walferry:schema */ select to_regnamespace($1) is not null", s.entries.Schema)
	if err == nil && stays {
		return errInUse
	}
	return err
}

// noteEmptySchemas names the schemas that this drop has no right to remove.
func (d *dropping) noteEmptySchemas(ctx context.Context) {
	empty, _ := d.emptySchemas(ctx) // another drop may be removing them
	for _, s := range empty {
		if !s.mayDrop {
			d.did("the empty schema " + s.entries.Schema + " stays, because it belongs to another role: run this again with the --admin-dsn of its owner or of a superuser")
		}
	}
}
