package checks

import (
	"context"

	"github.com/walferry/walferry/internal/lib/finding"
)

// checkSources compares the names in outbox with the catalog.
func (c *checker) checkSources(ctx context.Context) error {
	const name = "sources"
	unmatched, err := c.DB.Sources().CheckNames(ctx, c.Conn)
	if err != nil {
		c.Fail(name, "its rows are not published", err)
	}
	for _, pattern := range unmatched {
		c.Add(finding.Warning, name, "no table matches the pattern "+pattern, "nothing is published for it", "compare it with the names in the catalog")
	}
	return nil
}
