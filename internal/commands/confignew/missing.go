package confignew

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/replication"
)

// missing returns the error for a table that does not exist. It names the tables of any schema whose names are similar.
func missing(ctx context.Context, conn *pgx.Conn, t replication.Table) error {
	all, err := replication.MatchTables(ctx, conn, "", []string{"*.*"})
	if err != nil {
		return err
	}
	var same, similar []string
	want := columnguess.Simplified(t.Name)
	for _, m := range all {
		switch name, flag := columnguess.Simplified(m.Name), quote.Command("--table %s", m.Schema+"."+m.Name); {
		case name == want:
			same = append(same, flag)
		case config.IsNear(name, want), want != "" && strings.Contains(name, want):
			similar = append(similar, flag)
		}
	}
	next := "correct --table, or leave it out: `walferry init` creates a table"
	if near := slices.Concat(same, similar); len(near) > 0 {
		next = "did you mean " + strings.Join(near[:min(len(near), 5)], " or ") + "?"
	}
	return hint.Errorf(next, "table %s does not exist", t)
}
