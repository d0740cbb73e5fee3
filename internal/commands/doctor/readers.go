package doctor

import (
	"context"
	"slices"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/finding"
)

// checkLeftovers reports the slots that the configuration has left behind, and returns them.
func (p *postgres) checkLeftovers(ctx context.Context) []readers.Leftover {
	db := &p.DB.Database
	leftovers, err := readers.Leftovers(ctx, p.Conn, db, p.DB.Entries)
	if err != nil {
		p.Add(finding.Note, "leftover slot", "unknown: "+finding.Line(err), "a slot that nobody reads fills the disk")
	}
	for _, l := range leftovers {
		p.List = append(p.List, l.Finding())
	}
	return leftovers
}

// checkReaders reports leftover slots, the other deployments that read the outbox tables, and those that are not registered.
func (p *postgres) checkReaders(ctx context.Context) {
	const name = "readers"
	leftovers := p.checkLeftovers(ctx)
	if len(p.DB.Database.Outbox) == 0 {
		return
	}
	list, err := readers.Read(ctx, p.Conn, &p.DB.Database)
	var unlisted, others []string
	if err == nil {
		unlisted, err = list.Unlisted(ctx, p.Conn)
	}
	if err != nil {
		p.Add(finding.Note, name, "unknown: "+finding.Line(err), "another walferry may read the same tables")
		return
	}
	for _, t := range p.DB.Database.Outbox {
		for _, e := range list.Others(t.Table, "") {
			others = append(others, e.Reader)
		}
	}
	slices.Sort(others)
	others = slices.Compact(others)
	if len(others) > 0 {
		p.OK(name, "rows are deleted only after these other readers have passed them: %s", finding.Some(others))
		if slices.ContainsFunc(leftovers, func(l readers.Leftover) bool { return slices.ContainsFunc(others, l.IsReader) }) {
			p.Regrade(finding.Note)
		}
	}
	if len(unlisted) > 0 {
		p.Add(finding.Warning, name, "these other readers of the outbox tables are not registered: "+finding.Some(unlisted),
			"`keep` and `walferry prune` cannot tell which rows they have sent, and so either delete rows too early or keep them all",
			"upgrade them, and for each run `walferry init --admin-dsn ADMIN_DSN --config ITS_FILE`")
	}
	if list.Has(readers.NameOf(&p.DB.Database)) {
		return
	}
	status := finding.Note
	if len(others)+len(unlisted) > 0 {
		status = finding.Warning
	}
	why := ""
	if p.DB.ReadsTables {
		why = "polling does not report rows that vanish either"
	}
	if !list.Exists && status == finding.Note {
		publications, _ := database.ForeignPublications(ctx, p.DB.Settings, p.Conn, readers.Schema) // after an error, `walferry init` says the same
		if len(publications) > 0 {
			p.Add(status, name, readers.WhyOmitted(publications), why)
			return
		}
	}
	p.Add(status, name, readers.WhyRegister, why, readers.HowToRegister)
}
