package doctor

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/source/edit"
)

// compareTimeout leaves time for the other checks if the store does not answer.
const compareTimeout = 10 * time.Second

// checkEdit reports how the file differs from the deployment. It returns false if the file may be that of another deployment. The checks of the
// source would then advise commands that are refused.
func (p *postgres) checkEdit(ctx context.Context) (own bool) {
	const name = "edit"
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	differences, err := database.CompareOn(ctx, p.DB, p.Conn)
	if err != nil {
		p.Add(Note, name, "unknown: "+finding.Line(err), "a difference between this file and the deployment would not be noticed here")
		return true
	}
	for _, d := range differences {
		check := name
		if d.OfTables {
			check = "sources"
		}
		switch {
		case d.Effect == edit.Harmless:
			p.OK(check, "%s", d.Reason)
		case d.Effect == edit.Refused:
			p.Add(Failure, check, d.Reason, "walferry does not start with this file", d.Next)
		case d.Warns && d.OfTables: // a new address must not fail a check before each rollout
			p.Add(Warning, check, d.Reason, "events may stop", d.Next)
		default:
			p.Add(Note, check, d.Reason, d.Next)
		}
	}
	return differences.Foreign() == nil
}
