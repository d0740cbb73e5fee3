package doctor

import (
	"context"
	"regexp"
	"slices"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/ops/status"
	"github.com/walferry/walferry/internal/source/wal"
	"github.com/walferry/walferry/replication"
)

// running returns the status of the database's bridge, or nil if none answers: it may run on another host.
func (p *postgres) running() *bridge.Status {
	all, _ := status.Running(p.Config.Admin.Listen)
	if i := slices.IndexFunc(all, func(s bridge.Status) bool { return s.Database == p.wiring.Database.Name }); i >= 0 {
		return &all[i]
	}
	return nil
}

// reportProgress reports a verdict, which may be nil, unless events move.
func (p *postgres) reportProgress(v *guard.Progress, running *bridge.Status) {
	const name, why = "progress", "no event is published meanwhile"
	switch {
	case v.Is(guard.Stalled) && v.Cure == "": // only a bridge knows that it has halted
		p.add(Failure, name, v.Reason, why, running.Hint)
	case v.Is(guard.Stalled):
		p.add(Failure, name, v.Reason, why, withSQL(v.Cure)...)
	case v.Is(guard.Decoding):
		p.add(Note, name, v.Reason, why, v.Cure)
	case v.Is(guard.Unknown):
		p.add(Note, name, "unknown: "+v.Reason, "events may be waiting")
	}
}

// checkRowProgress reports polled rows that a running walferry does not see move.
func (p *postgres) checkRowProgress() {
	if running := p.running(); running != nil {
		p.reportProgress(running.Progress, running)
	}
}

// checkProgress reports what a slot keeps, whether it moves, and the transaction that holds it back.
func (p *postgres) checkProgress(ctx context.Context, slot *replication.Slot) {
	running := p.running()
	g, err := wal.New(p.wiring, slot.Name).Assess(ctx, p.conn, slot, running)
	if err != nil {
		p.fail("catalog", "not everything could be checked", err)
	}
	p.judgeSlot(slot, g.Progress.Is(guard.Stalled))
	if slot.Active || running != nil || !g.Progress.Is(guard.Unknown) { // or else judgeSlot has said it
		p.reportProgress(g.Progress, running)
	}
	if t := g.HeldBackBy; t != nil {
		severity := Note
		if g.Room.Tight() || slot.RestartLag() > p.settings.maxWAL {
			severity = Warning
		}
		cure := []string{t.Cure()}
		if t.PID != 0 {
			cure = []string{"let it end, or:", t.End() + "; -- rolls it back"}
		}
		p.add(severity, "held back by", t.String(), "Postgres keeps all WAL since it began", cure...)
	}
}

var quotedStatement = regexp.MustCompile("`(SELECT [^`]*)`")

// withSQL returns a cure, followed by its statement as a step of its own.
func withSQL(cure string) []string {
	if m := quotedStatement.FindStringSubmatch(cure); m != nil {
		return []string{cure, m[1] + ";"}
	}
	return []string{cure}
}
