package doctor

import (
	"context"

	"github.com/walferry/walferry/internal/wiring"
)

// checkCatchUp says whether a backlog could be read by copies of the slot now.
func (p *postgres) checkCatchUp(ctx context.Context) error {
	if !p.wiring.Database.CatchesUp() {
		return nil
	}
	const name = "catch-up"
	found, err := wiring.CatchUp(p.wiring).Check(ctx, &p.server)
	if err != nil {
		p.fail(name, "a backlog is streamed, which is slower; no event is lost", err)
		p.checks[len(p.checks)-1].Status = Note
		return nil
	}
	p.ok(name, "%s", found)
	return nil
}
