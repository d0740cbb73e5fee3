package doctor

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/lib/quote"
)

// checkPause warns of a pause. Other checks report a store that cannot be read.
func (p *postgres) checkPause(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if pause, _ := p.DB.ReadPause(ctx); pause != nil {
		p.Add(Warning, "bridge", pause.String(), "no event is published, and all wait in Postgres",
			quote.Command("walferry resume --database %s", p.DB.Database.Name))
	}
}
