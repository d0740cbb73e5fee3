package setup

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/wiring"
)

// Columns returns the column names of the database's first outbox table, in table order. It needs no privilege on the table.
func Columns(ctx context.Context, o wiring.Options) (names []string, err error) {
	s := &setup{Options: o}
	defer s.close(ctx)
	_, tables := s.Tables()
	if err = s.connectOwner(ctx); err == nil {
		err = s.owner.QueryRow(ctx, `/* walferry:columns */ select array_agg(attname::text order by attnum) from pg_catalog.pg_attribute
			join pg_catalog.pg_class c on c.oid = attrelid join pg_catalog.pg_namespace n on n.oid = relnamespace
			where nspname = $1 and relname = $2 and attnum > 0 and not attisdropped`, tables[0].Schema, tables[0].Name).Scan(&names)
	}
	if err == nil && names == nil {
		err = hint.Errorf("correct --table, or leave it out: `walferry init` creates a table", "table %s does not exist", tables[0])
	}
	if err != nil {
		return nil, bridge.Explain(o.Database.Name, fmt.Errorf("read the columns of table %s: %w", tables[0], err))
	}
	return names, nil
}
