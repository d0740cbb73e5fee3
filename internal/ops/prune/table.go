package prune

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
)

const (
	// stepPages is how many pages one DELETE visits: 2 MiB of the table. Going by physical position needs no index.
	stepPages = 256
	// nextXID is an SQL expression for the first transaction ID that the statement does not see.
	nextXID = `(select ` + table.SnapshotXmax + `)`
	// shortWait limits the wait for a table lock. New writers queue up while we wait.
	shortWait = `set local lock_timeout = '100ms'; `
)

// pruner prunes one outbox table, with all of its partitions.
type pruner struct {
	conn       *pgx.Conn
	connect    table.Connect
	judge      *judge
	outbox     config.Outbox
	match      table.Match
	dryRun     bool
	background bool

	// name is the quoted name of the table, with its schema.
	name string

	// age has the SQL conditions that compare the time of a row or a partition with the cutoff.
	age database.Age

	// belowHorizon is an SQL condition that selects the rows of the transactions below pass.horizon.
	belowHorizon string

	// audit is the comparison of the table with its totals. It is nil if there are no totals.
	audit *audit.Result

	// others has the other readers of the table. It is zero in Release, which asks only what this database needs.
	others sharing

	// The remaining fields collect the result. No deletion depends on them.
	staying

	// deleted counts the rows that were deleted, apart from the rows of truncated partitions.
	deleted int64

	// dropped counts the partitions that were dropped, and busy the partitions that could not be locked for a drop.
	dropped, busy int

	// wasIgnored names the topics of the old rows that an earlier entry of ignore.topics may have left out.
	wasIgnored delivery.IgnoredEvents

	// blockers are the other readers that have not released an old row.
	blockers []readers.Entry
}

func (p *pass) newPruner(outbox config.Outbox, list *readers.List) *pruner {
	t := &pruner{
		conn:       p.conn,
		connect:    p.ConnectSQL,
		judge:      p.judge,
		outbox:     outbox,
		match:      p.Matches[outbox.Table],
		dryRun:     p.DryRun,
		background: p.Background,
		name:       pgx.Identifier(strings.SplitN(outbox.Table, ".", 2)).Sanitize(),
		age:        database.AgeOf(outbox, p.cutoff),
		// xmin has no epoch, so its distance from the next ID is known only modulo 2^32. A row may look younger than it
		// is, but never older.
		belowHorizon: fmt.Sprintf(`((%s - xmin::text::bigint) & 4294967295) > %[1]s - %d`, nextXID, p.horizon),
	}
	if list != nil {
		t.others = newSharing(list, p.own, outbox.Table, p.systemID)
	}
	return t
}

// leaf is a table that stores rows: the outbox table itself, or one of its partitions.
type leaf struct {
	// Name and Parent are quoted. Parent is empty if the leaf is not a partition.
	Name, Parent string

	// Pages is the size of the leaf when it was listed. Later pages are not visited.
	Pages int64

	// Expired says that the leaf is a partition whose range can hold only old rows.
	Expired bool

	// File is the relfilenode, which changes when a rewrite gives the rows other places.
	File uint32
}

// fromStep returns a FROM clause for the rows of the step that begins at a page.
func (l leaf) fromStep(page int64) string {
	return fmt.Sprintf("from only %s as t where ctid >= '(%d,0)' and ctid < '(%d,0)'", l.Name, page, page+stepPages)
}

func (t *pruner) leaves(ctx context.Context) (leaves []leaf, err error) {
	sql := `/* walferry:leaves */ select c.oid::regclass::text as name,
			coalesce(tree.parentrelid::text, '') as parent,
			pg_relation_size(c.oid) / current_setting('block_size')::int as pages,
			case when tree.level > 0 and pg_get_partkeydef(tree.parentrelid) = format('RANGE (%I)', $2::text)
				then (` + t.age.Expired + `) is true else false end as expired,
			c.relfilenode as file
		from pg_catalog.pg_class c left join pg_partition_tree($1::regclass) tree on tree.relid = c.oid,
			substring(pg_get_expr(c.relpartbound, c.oid), ' TO \(''(.*)''\)$') as bound
		where c.relkind = 'r' and (tree.isleaf or c.oid = $1::regclass) order by name`
	err = t.transact(ctx, func(tx pgx.Tx) (err error) {
		rows, _ := tx.Query(ctx, sql, t.name, t.age.Column) // CollectRows returns the error
		leaves, err = pgx.CollectRows(rows, pgx.RowToStructByName[leaf])
		return err
	})
	return leaves, err
}

// skipped reports whether the table is a match that is not worth an error: it is dropped, or a running bridge finds it
// incomplete and empty, as during the migrations of a new tenant.
func (t *pruner) skipped(ctx context.Context) bool {
	if t.background && t.match.Incomplete != nil {
		return t.match.Empty(ctx, t.conn)
	}
	return t.match.Dropped(ctx, t.conn)
}

func (t *pruner) prune(ctx context.Context) error {
	if err := cmp.Or(t.match.Incomplete, t.audit.Failure()); err != nil {
		return err
	}
	leaves, err := t.leaves(ctx)
	if err != nil {
		return err
	}
	for _, l := range leaves {
		if err := t.pruneLeaf(ctx, l); err != nil {
			return err
		}
	}
	if t.undated > 0 {
		return hint.Errorf("set outbox.time_column to a column that has the time of each row",
			"%d row{|s} of table %s {was|were} kept, because column %q does not tell {its|their} age: it is NULL, or no UUIDv7", t.undated, t.name, t.age.Column)
	}
	return nil
}
