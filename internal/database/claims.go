package database

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// claims looks up the rows of claim checks. A reference to a deleted row would lose the payload, which only the WAL still has.
type claims struct {
	o    DB
	lock chan struct{} // guards the following
	conn *pgx.Conn     // closed claimsOpen after it was opened, because nobody tells a router's steps that they are done
	said bool
}

const claimsOpen = 5 * time.Second

// gone implements route.Config.Gone. If the role may not read the table, it warns once, and trusts that the row is there.
func (c *claims) gone(ctx context.Context, ev *decode.Event) (gone bool, err error) {
	c.lock <- struct{}{}
	defer func() { <-c.lock }()
	if err := c.connect(ctx); err != nil {
		return false, err
	}
	t := replication.Table{Schema: ev.Layout.Schema, Name: ev.Layout.Table}
	id := pg.QuoteIdentifier(ev.Layout.Columns[decode.RoleID].Name)
	// Postgres may send a transaction before other sessions see it: for a moment, or while its COMMIT waits for walferry itself.
	sql := fmt.Sprintf(`/* walferry:claim */ select not exists (select from %s where %s = $1),
		pg_visible_in_snapshot(greatest(3, %s)::text::xid8, pg_current_snapshot()) or pg_current_wal_insert_lsn() < $3::pg_lsn or $2::bigint = 0
		from (select %s) as x(n)`, t, id, table.RunningXID("$2", "x.n"), table.SnapshotXmax)
	for visible := false; ; {
		err = searchpath.QueryRow(ctx, c.conn, sql, string(ev.ID), int64(ev.XID), ev.Position.CommitLSN.String()).Scan(&gone, &visible)
		if err != nil {
			return c.explain(t, id, err)
		}
		if visible || !gone {
			return gone, nil
		}
		select {
		case <-ctx.Done():
			return false, context.Cause(ctx)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// explain returns what the error of a lookup says about the row.
func (c *claims) explain(t replication.Table, id string, err error) (gone bool, _ error) {
	switch e, ok := errors.AsType[*pgconn.PgError](err); {
	case !ok:
	case e.Code == pgerrcode.UndefinedTable, match.SQLClass(pgerrcode.DataException)(e): // there is no such table, or its id has another type now
		return true, nil
	case e.Code == pgerrcode.InsufficientPrivilege:
		if !c.said {
			c.o.Log.Warn().Stringer("table", t).Str("hint", fmt.Sprintf("GRANT SELECT (%s) ON %s TO %s", id, t, pg.QuoteIdentifier(c.conn.Config().User))).
				Msg("a claim check is published although walferry may not look whether its row still exists")
		}
		c.said = true
		return false, nil
	}
	return false, fmt.Errorf("look up the row of a claim check in table %s: %w", t, err)
}

func (c *claims) connect(ctx context.Context) error {
	if c.conn != nil {
		return nil
	}
	cfg, err := c.o.PG.Target(ctx)
	if err != nil {
		return err
	}
	if c.conn, err = cfg.ConnectToRead(ctx, map[string]string{"row_security": "off", "standard_conforming_strings": "on"}); err != nil {
		return err
	}
	time.AfterFunc(claimsOpen, func() {
		c.lock <- struct{}{}
		defer func() { <-c.lock }()
		_ = c.conn.Close(ctx) // it only read
		c.conn = nil
	})
	return nil
}
