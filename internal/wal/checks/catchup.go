package checks

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wal/catchup"
)

// checkCatchUp says whether a backlog could be read by copies of the slot now.
func (c *checker) checkCatchUp(ctx context.Context) error {
	if !c.DB.Database.CatchesUp() {
		return nil
	}
	if c.slots.tooLow() { // the advice below would set a lower limit than the configuration needs
		return nil
	}
	const name = "catch-up"
	settings := wal.CatchUpConfig(c.DB)
	found, err := settings.Check(ctx, &c.server)
	need := c.Connections + settings.Connections()
	if (err == nil || errors.Is(err, catchup.ErrConnections)) && c.settings.connections >= 0 && c.settings.connections < need {
		err = hint.Errorf(fmt.Sprintf("ALTER ROLE %s CONNECTION LIMIT %d;", pg.QuoteIdentifier(c.settings.role), need),
			"role %s may have %d connections, which may leave none for readers", c.settings.role, c.settings.connections)
	}
	if err != nil {
		c.Fail(name, "a backlog is streamed, which is slower; no event is lost", err)
		c.Regrade(finding.Note)
		return nil
	}
	c.OK(name, "%s", found)
	return nil
}
