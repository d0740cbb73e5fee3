package poll

import (
	"cmp"
	"context"
	"slices"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
)

// Diagnose adds the findings of `walferry doctor` about the server, the tables and the progress to d.
func Diagnose(ctx context.Context, d *doctorchecks.Database) {
	server, err := ReadServer(ctx, d.Conn)
	if err != nil {
		d.Fail("server", "walferry cannot poll it", err, "use the address of the primary")
		return
	}
	d.OK("server", "Postgres %d, a primary; polling needs no logical WAL", server.Version/10000)
	d.CheckVersion(server.Version)
	if id, err := pg.ReadTimelineID(ctx, d.Conn.PgConn()); err == nil && id == 0 {
		d.Add(finding.Note, "timeline", "the server does not tell its timeline",
			"walferry cannot tell an old primary from a new one, and does not recover by itself from a failover that loses commits",
			"if the provider allows it, let walferry's role run the functions of the WAL (docs/guides/high-availability.md#polling)")
	}
	db, fit := New(d.DB), true
	for i := range db.Tables {
		t := &db.Tables[i]
		if err := t.Inspect(ctx, d.Conn); err != nil {
			d.Fail("table", "walferry does not start", err)
			fit = false
			continue
		}
		d.OK("table", "%s can be polled, with progress by %s", t.SQLName(), t.Progress.By)
		d.Take(db.diagnoseTable(ctx, d.Conn, t))
	}
	found, err := d.InspectTables(ctx, d.DB, d.Conn)
	d.Take(found)
	if err != nil {
		d.Fail("table", "it cannot be checked", err)
	}
	if db.Notify != "" {
		if conn, err := db.Listen(ctx); err != nil {
			d.Fail("notify", "poll.notify has no effect: events wait for poll.interval", err)
			d.Regrade(finding.Warning)
		} else {
			_ = conn.Close(ctx) // it only listened
		}
	}
	store := d.InspectStore(ctx, server.SystemID)
	d.Take(slices.DeleteFunc(store.List, func(f finding.Finding) bool { return f.Name == "restore" && besideRows(d.DB.State) })) // it is about a slot
	if err := diagnoseProgress(ctx, d, db, fit); err != nil {
		d.Fail("progress", "walferry does not start", err)
	}
}

// besideRows reports whether the state is kept in the database of the events.
func besideRows(s config.State) bool {
	return s.Store == config.StorePostgres && !s.Elsewhere()
}

// diagnoseProgress checks the progress, and what is not delivered. fit says that all tables can be polled.
func diagnoseProgress(ctx context.Context, d *doctorchecks.Database, db *Database, fit bool) (err error) {
	var values state.Values
	if d.Readable {
		if values, err = db.Values(ctx); err != nil {
			return err
		}
	}
	r, err := db.Entry.Read(ctx, d.Conn)
	if err = cmp.Or(err, r.Ended()); err != nil || !fit {
		return err
	}
	if err := cmp.Or(db.Entry.CheckRights(ctx, d.Conn), db.Check(ctx, d.Conn, &r, values)); err != nil {
		return err
	}
	if db.Store == nil || besideRows(d.DB.State) {
		d.Add(finding.Note, "restore", "nothing outside this database knows how far polling has come",
			"a restore from a physical backup, or a failover that loses commits, goes unnoticed. Consumers may then have events that the database has not",
			"keep the state on another server, with state.dsn")
	}
	for i := range db.Tables {
		t := &db.Tables[i]
		d.Take(t.At(r.Places[t.Name()]).Notices())
		switch n, err := t.At(r.Places[t.Name()]).Waiting(ctx, d.Conn); {
		case err != nil:
			return err
		case r.Held:
			d.OK("progress", "%s has the lease, and %s row{|s} of %s wait{s|}", r.Holder, n, t.SQLName())
		case n > 0 && d.Running() != nil: // the verdict says why
		case n > 0:
			d.Add(finding.Warning, "progress", n.String()+" rows of "+t.SQLName()+" wait, and no instance polls", "consumers do not get them", "walferry run")
		default:
			d.OK("progress", "no row of %s waits; no instance polls", t.SQLName())
		}
	}
	p := d.Assess(ctx).Progress
	nobodyPolls := d.Running() == nil && !r.Held
	blamesNoServer := p.Side == "" || p.Side == flow.Bridge
	saidAbove := nobodyPolls && blamesNoServer
	if !saidAbove {
		d.ReportProgress(p)
	}
	if !d.Readable {
		return nil
	}
	return d.CheckDelivery(ctx, r.Held, "poison")
}
