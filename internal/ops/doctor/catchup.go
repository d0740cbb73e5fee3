package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/source/catchup"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/replication"
)

// checkCatchUp says whether a backlog could be read by copies of the slot now.
func (p *postgres) checkCatchUp(ctx context.Context) error {
	if !p.wiring.Database.CatchesUp() {
		return nil
	}
	const name = "catch-up"
	settings := wal.CatchUpConfig(p.wiring.Settings)
	found, err := settings.Check(ctx, &p.server)
	need := 4*len(p.Config.Databases) + settings.Connections() // on top of what checkServer counts
	if (err == nil || errors.Is(err, catchup.ErrConnections)) && p.settings.connections >= 0 && p.settings.connections < need {
		err = hint.Errorf(fmt.Sprintf("ALTER ROLE %s CONNECTION LIMIT %d;", replication.QuoteIdentifier(p.settings.role), need),
			"role %s may have %d connections, which may leave none for readers", p.settings.role, p.settings.connections)
	}
	if err != nil {
		p.fail(name, "a backlog is streamed, which is slower; no event is lost", err)
		p.checks[len(p.checks)-1].Status = Note
		return nil
	}
	p.ok(name, "%s", found)
	return nil
}
