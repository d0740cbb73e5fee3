package replication

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
)

// From Postgres 19 on, a publication FOR ALL TABLES may exclude tables with EXCEPT. They have rows in pg_publication_rel, like the tables that
// another publication includes. Neither an exclusion nor its end changes the row in pg_publication.

// exceptSQL returns a row if publication $1 is FOR ALL TABLES. It has the exclusions that do not concern the tables in $2.
const exceptSQL = `/* walferry:except */ select puballsequences, array(select format('TABLE ONLY %I.%I', nspname, relname)
		from pg_catalog.pg_publication_rel join pg_catalog.pg_class c on c.oid = prrelid join pg_catalog.pg_namespace s on s.oid = relnamespace
		where prpubid = p.oid and prrelid not in (select coalesce(pg_partition_root(id)::oid, id) from unnest($2::oid[]) as id) order by 1)
	from pg_catalog.pg_publication p where pubname = $1 and puballtables`

// readExclusions sets p.includeSQL if p excludes any of its requested tables.
func (p *publication) readExclusions(ctx context.Context, conn *pgx.Conn) error {
	var unpublished []uint32
	for _, t := range p.tables {
		if t.oid != 0 && t.rows == nil {
			unpublished = append(unpublished, t.oid)
		}
	}
	if len(unpublished) == 0 || p.version < 190000 {
		return nil
	}
	var sequences bool
	var others []string
	err := conn.QueryRow(ctx, exceptSQL, p.name, unpublished).Scan(&sequences, &others)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read what publication %q excludes: %w", p.name, err)
	}
	objects := "ALL TABLES"
	if len(others) > 0 {
		objects += " EXCEPT (" + strings.Join(others, ", ") + ")"
	}
	if sequences {
		objects += ", ALL SEQUENCES"
	}
	// The first ALTER changes no option. It renews the row in pg_publication, so that the next start finds the gap.
	p.includeSQL = fmt.Sprintf("BEGIN; ALTER PUBLICATION %[1]s SET (publish_via_partition_root = %[2]t); ALTER PUBLICATION %[1]s SET %[3]s; COMMIT;",
		pg.QuoteIdentifier(p.name), p.viaRoot, objects)
	return nil
}

// excludes reports whether EXCEPT names a table, or the table that it is a partition of.
func (p *publication) excludes(c *cataloged) bool {
	return p.includeSQL != "" && c.oid != 0 && c.rows == nil
}

// excludedError does not wrap ErrUnpublished, because no command ends an exclusion: other subscribers may depend on it.
func (p *publication) excludedError(t Table) error {
	return hint.Errorf(p.includeSQL+" -- run all of it, so that walferry notices the rows that were left out",
		"publication %q excludes table %s with EXCEPT", p.name, t)
}
