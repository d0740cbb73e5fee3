package doctor

import (
	"cmp"
	"context"
	"slices"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/finding"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/state"
)

// checkPolling checks a database with source: poll, which p.conn leads to.
func (p *postgres) checkPolling(ctx context.Context) {
	var err error
	if p.server, err = poll.ReadServer(ctx, p.conn); err != nil {
		p.fail("server", "walferry cannot poll it", err, "use the address of the primary")
		return
	}
	p.ok("server", "Postgres %d, a primary; polling needs no logical WAL", p.server.Version/10000)
	db, fit := poll.New(p.wiring), true
	for i := range db.Tables {
		t := &db.Tables[i]
		if err := t.Inspect(ctx, p.conn); err != nil {
			p.fail("table", "walferry does not start", err)
			fit = false
			continue
		}
		p.ok("table", "%s can be polled, with progress by %s", t.SQLName(), t.Progress.By)
		p.take(db.Diagnose(ctx, p.conn, t))
	}
	found, err := ops.InspectTables(ctx, p.wiring, p.conn)
	if p.take(found); err != nil {
		p.fail("table", "it cannot be checked", err)
	}
	if db.Notify != "" {
		if conn, err := db.Listen(ctx); err != nil {
			p.fail("notify", "poll.notify has no effect: events wait for poll.interval", err)
			p.checks[len(p.checks)-1].Status = Warning
		} else {
			_ = conn.Close(ctx) // it only listened
		}
	}
	if db.Store != nil {
		store := db.Store.Check(ctx, p.server.SystemID, p.broker)
		p.readable = store.Unreadable == ""
		p.take(slices.DeleteFunc(store.List, func(f finding.Finding) bool { return f.Name == "restore" && p.besideRows() })) // it is about a slot
	}
	if err := p.checkPolled(ctx, db, fit); err != nil {
		p.fail("progress", "walferry does not start", err)
	}
}

// besideRows reports whether the state is kept in the database of the events.
func (p *postgres) besideRows() bool {
	return p.wiring.State.Store == config.StorePostgres && !p.wiring.State.Elsewhere()
}

// checkPolled checks the progress, and what is not delivered. fit says that all tables can be polled.
func (p *postgres) checkPolled(ctx context.Context, db *poll.Database, fit bool) (err error) {
	var values state.Values
	if p.readable {
		if values, err = db.Values(ctx); err != nil {
			return err
		}
	}
	r, err := db.Entry.Read(ctx, p.conn)
	if err = cmp.Or(err, r.Ended()); err != nil || !fit {
		return err
	}
	if err := cmp.Or(db.Entry.CheckRights(ctx, p.conn), db.Check(ctx, p.conn, &r, values)); err != nil {
		return err
	}
	if db.Store == nil || p.besideRows() {
		p.add(Note, "restore", "nothing outside this database knows how far polling has come",
			"a restore from a physical backup, or a failover that loses commits, goes unnoticed. Consumers may then have events that the database has not",
			"keep the state on another server, with state.dsn")
	}
	for i := range db.Tables {
		t := &db.Tables[i]
		p.take(t.At(r.Places[t.Name()]).Notices())
		switch n, err := t.At(r.Places[t.Name()]).Waiting(ctx, p.conn); {
		case err != nil:
			return err
		case r.Held:
			p.ok("progress", "%s has the lease, and %s rows of %s wait", r.Holder, n, t.SQLName())
		case n > 0:
			p.add(Warning, "progress", n.String()+" rows of "+t.SQLName()+" wait, and no instance polls", "consumers do not get them", "walferry run")
		default:
			p.ok("progress", "no row of %s waits; no instance polls", t.SQLName())
		}
	}
	p.checkRowProgress()
	if !p.readable {
		return nil
	}
	return p.checkDelivery(ctx, r.Held, "poison")
}
