package setup

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/diagnosis"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// upkeepRights returns the privileges on the outbox tables that the options audit and keep need, or "".
func upkeepRights(db config.Database) string {
	switch {
	case db.Keep > 0:
		return "SELECT, DELETE"
	case db.Audit:
		return "SELECT"
	}
	return ""
}

// grantSQL gives privileges on a table to a role, whose name is quoted.
func grantSQL(rights string, t replication.Table, role string) string {
	return fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT %s ON %s TO %[2]s", pg.QuoteIdentifier(t.Schema), role, rights, t)
}

// ageIndexSQL returns a statement that creates the audit's index on the time column, unless there is one. It leaves a table alone that has ever had rows,
// because it would block its writers. It returns "" if the audit needs no such index, or if the table is external.
func ageIndexSQL(db config.Database, outbox config.Outbox, t replication.Table) string {
	if !db.Audit || outbox.TimeColumn == "" || outbox.External {
		return ""
	}
	return do(fmt.Sprintf(`IF EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute ON attrelid OPERATOR(pg_catalog.=) c.oid
  WHERE c.oid OPERATOR(pg_catalog.=) %s::pg_catalog.regclass AND attname OPERATOR(pg_catalog.=) %s AND pg_catalog.pg_has_role(relowner, 'USAGE')
    AND coalesce((SELECT pg_catalog.sum(pg_catalog.pg_relation_size(relid)) FROM pg_catalog.pg_partition_tree(c.oid)),
      pg_catalog.pg_relation_size(c.oid)) OPERATOR(pg_catalog.=) 0
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_index WHERE indrelid OPERATOR(pg_catalog.=) c.oid AND indkey[0] OPERATOR(pg_catalog.=) attnum AND indpred IS NULL)) THEN
  CREATE INDEX ON %s (%s);
END IF;`, pg.QuoteLiteral(t.String()), pg.QuoteLiteral(outbox.TimeColumn), t, pg.QuoteIdentifier(outbox.TimeColumn)))
}

// upkeepSQL is the part of SQL for the options audit and keep.
func upkeepSQL(db config.Database, role string) (sql string) {
	rights := upkeepRights(db)
	if rights == "" {
		return ""
	}
	_, tables := database.Settings{Database: db}.Tables()
	for i, t := range tables {
		outbox := db.Outbox[i]
		sql += optional(grantSQL(rights, t, pg.QuoteIdentifier(role))+";") + ageIndexSQL(db, outbox, t)
		if db.Audit && outbox.External && outbox.TimeColumn != "" {
			sql += comment(fmt.Sprintf("The audit needs this index, unless the table has it:  CREATE INDEX ON %s (%s);", t, pg.QuoteIdentifier(outbox.TimeColumn)))
		}
	}
	return "-- The options audit and keep need " + rights + " on each outbox table.\n" + sql + "\n"
}

// prepareUpkeep provides what the options audit and keep need, as far as the roles may, and says what is still missing.
func (s *target) prepareUpkeep(ctx context.Context) error {
	rights := upkeepRights(s.DB.Database)
	if rights == "" {
		return nil
	}
	_, tables := s.DB.Tables()
	for i, t := range tables {
		sql := ageIndexSQL(s.DB.Database, s.DB.Database.Outbox[i], t)
		if s.DB.Admin != nil {
			sql += grantSQL(rights, t, s.role)
		}
		if sql == "" {
			continue
		}
		err := searchpath.Exec(ctx, s.owner, lockInitSQL+"set local lock_timeout = '1s';"+sql)
		switch {
		case err != nil: // events can flow without it
			s.did(fmt.Sprintf("warning: table %s is not prepared for the options audit and keep: %v", t, err))
		case s.DB.Admin != nil:
			s.granted(fmt.Sprintf("role %s has %s on table %s, for the options audit and keep", s.role, rights, t))
		}
	}
	found, err := diagnosis.CheckUpkeep(ctx, s.DB, s.conn)
	for _, f := range found {
		s.did(f.Label() + ": " + f.Sentence())
	}
	return err
}
