package checks

import (
	"context"
	"slices"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/source/known"
)

// checkSources compares the names in outbox with the catalog, and with the sources that earlier configurations had.
func (c *checker) checkSources(ctx context.Context) (err error) {
	const name, cure = "sources", "add it to outbox; or, if its rows are no events, to ignore.tables (docs/guides/migrations.md)"
	o := c.DB.Remember(nil)
	if c.Readable {
		if o, err = c.DB.Recall(ctx); err != nil {
			c.Add(finding.Note, name, "unknown: "+err.Error(), "a table that was renamed or has left outbox would not be noticed here")
			return nil
		}
	}
	unmatched, former, err := database.CheckSources(ctx, o, c.Conn, c.server.SystemID)
	if err != nil {
		c.Fail(name, "its rows are not published", err)
		return nil
	}
	for _, pattern := range unmatched {
		c.Add(finding.Warning, name, "no table matches the pattern "+pattern, "nothing is published for it", "compare it with the names in the catalog")
	}
	for _, t := range former {
		c.Add(finding.Warning, name, t.String(), "its rows are not published; if the publication has it, the bridge stops at the next one", cure)
	}
	undrained := slices.DeleteFunc(o.Memory().Undrained(), func(table string) bool {
		return slices.ContainsFunc(former, func(t known.Former) bool { return t.Was == table })
	})
	if len(undrained) > 0 {
		c.Add(finding.Note, name, "unknown whether the slot still has rows of "+finding.Some(undrained)+", which outbox does not have any more",
			"the bridge stops at such a row, unless its table is in outbox under another name")
	}
	return nil
}
