package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/state"
)

// Cluster is one replay of one or more entries of the configuration.
//
// It checks all entries and stores their states before the first record, so that a refusal leaves
// nothing half done, and one ID resumes the rest. The entries then take turns, so that they need
// only one free slot, and only one is paused at a time.
type Cluster struct {
	// Entries have the same request, selection and target.
	Entries []Entry
	// Begin is called before the turn of an entry, and End after it, with its result.
	Begin func(*Options)
	End   func(*Options, *Report, error) error
}

// Entry is the part of a replay that concerns one entry.
type Entry struct {
	Options
	// Unable, if not nil, says why the entry cannot take part. It names the entry.
	Unable error

	checked *Report // nil until check has accepted the entry
}

func (e *Entry) name() string { return e.DB.Database.Name }

// release frees what the entry has used. Otherwise each of many entries would keep a connection, and
// the megabyte that its stream reads into.
func (e *Entry) release() {
	e.DB.PG.CloseIdle()
	e.DB.PG.Choice().ForgetClosed()
}

func namesOf(entries []Entry) (names []string) {
	for i := range entries {
		names = append(names, entries[i].name())
	}
	return names
}

// Run replays the entries. It stops at the first that fails.
func (c *Cluster) Run(ctx context.Context) error {
	first := &c.Entries[0]
	if len(c.Entries) == 1 && first.Unable != nil {
		return first.Unable
	}

	whole := newWhole(first.Options)
	whole.several = len(c.Entries) > 1
	entries := slices.Clone(c.Entries)
	if first.Resume != "" {
		var err error
		if entries, err = whole.resume(ctx, entries); err != nil {
			return err
		}
	}
	for i := range entries {
		entries[i].whole = whole
	}

	// While an entry is read from its tables, no slot would show that the waiting ones will follow.
	fromWAL := slices.DeleteFunc(slices.Clone(entries), func(e Entry) bool { return e.Rows })
	entries = append(fromWAL, slices.DeleteFunc(entries, func(e Entry) bool { return !e.Rows })...)

	if len(entries) > 1 || first.Pause || entries[0].Unable != nil {
		var err error
		if entries, err = prepare(ctx, entries); err != nil {
			return err
		}
	}
	return c.takeTurns(ctx, entries)
}

// prepare checks the entries, and stores their states. It returns those that have events to replay.
func prepare(ctx context.Context, entries []Entry) ([]Entry, error) {
	if err := refuseLSNAcrossServers(ctx, entries); err != nil {
		return nil, err
	}
	if err := checkAll(ctx, entries); err != nil {
		return nil, err
	}
	entries, err := withSelectedIDs(ctx, entries)
	if err != nil {
		return nil, err
	}

	first := entries[0]
	publishes := !first.DryRun && first.Lines == nil
	if first.whole.resumed || !publishes || first.Rows { // the first is read from the WAL, if any is
		return entries, nil
	}
	first.whole.stored = true
	for _, e := range entries {
		if err := putState(ctx, e.DB, e.whole.id, e.checked.planned); err != nil {
			forgetAll(ctx, entries)
			return nil, bridge.Explain(e.name(), err)
		}
	}
	return entries, nil
}

// checkAll fails unless each entry can take part. Its error has the command for those that can.
func checkAll(ctx context.Context, entries []Entry) error {
	var refusals []error
	var able []string
	for i := range entries {
		e := &entries[i]
		err := e.Unable
		if err == nil {
			e.checked, err = e.check(ctx)
		}
		e.release()

		switch {
		case err == nil:
			able = append(able, e.name())
		case ctx.Err() != nil:
			return err
		default:
			refusals = append(refusals, err)
		}
	}

	if len(refusals) > 0 && len(able) > 0 {
		refusals = append(refusals, fmt.Errorf("nothing was replayed (hint: %s replays the other databases)", commandFor(entries, able)))
	}
	return errors.Join(refusals...)
}

// commandFor returns the command line of a replay for some of its entries, in backquotes.
func commandFor(entries []Entry, names []string) string {
	return "`" + entries[0].Command(Correction{Databases: names}) + "`"
}

// check goes the way of the replay up to its first record. It reads the events only to find ids.
func (e *Entry) check(ctx context.Context) (*Report, error) {
	o := e.Options
	o.checking = true
	o.Say = func(string) {}
	o.Progress = nil
	report, err := o.replay(ctx)
	if err != nil || !e.looksForIDs() {
		return report, err
	}

	probed, err := e.probe().replay(ctx)
	report.tablesOfIDs = probed.tablesOfIDs
	return report, err
}

// looksForIDs reports whether the ids of the selection may be in any of several entries.
func (e *Entry) looksForIDs() bool {
	return e.whole.several && !e.whole.resumed && e.Selection != nil && len(e.Selection.IDs) > 0
}

// place identifies a database. A copy of a server has the same system identifier, but not the same
// start.
type place struct {
	serverStart int64
	database    string
}

func (e *Entry) place(ctx context.Context) (p place, err error) {
	defer e.release()
	err = e.DB.PG.With(ctx, func(conn *pgx.Conn) error {
		var started time.Time
		err := conn.QueryRow(ctx, "/* walferry:place */ select pg_catalog.pg_postmaster_start_time(), pg_catalog.current_database()::text").
			Scan(&started, &p.database)
		p.serverStart = started.UnixMicro()
		return err
	})
	return p, err
}

// refuseLSNAcrossServers fails if the request has an LSN, which means other events on each server.
func refuseLSNAcrossServers(ctx context.Context, entries []Entry) error {
	q := entries[0].Request
	if len(entries) == 1 || q.FromLSN == 0 && q.ToLSN == 0 {
		return nil
	}

	var server int64
	var together, elsewhere []string
	for i := range entries {
		e := &entries[i]
		if e.Unable != nil {
			continue
		}
		p, err := e.place(ctx)
		if err != nil { // checkAll would take an entry that answers by then for one on the same server
			e.Unable = bridge.Explain(e.name(), err)
			continue
		}
		server = cmp.Or(server, p.serverStart)
		if p.serverStart == server {
			together = append(together, e.name())
		} else {
			elsewhere = append(elsewhere, e.name())
		}
	}

	if len(elsewhere) == 0 {
		return nil
	}
	return fmt.Errorf("an LSN belongs to one server, but %s and %s are on different servers (hint: give a saved name or a time. "+
		"If the LSN is of the server of %[1]s, %[3]s replays its databases)", together[0], elsewhere[0], commandFor(entries, together))
}

// withSelectedIDs returns the entries that have one of the selected ids, or all if none is selected.
// It fails if an id is missing, or in several tables. Several entries may read the same table.
func withSelectedIDs(ctx context.Context, entries []Entry) (with []Entry, _ error) {
	if !entries[0].looksForIDs() {
		return entries, nil
	}

	type finder struct {
		place        place
		table, entry string
	}
	ids := entries[0].Selection.IDs
	found := make([]finder, len(ids))
	for _, e := range entries {
		if !slices.ContainsFunc(e.checked.tablesOfIDs, func(table string) bool { return table != "" }) {
			continue
		}
		with = append(with, e)
		place, err := e.place(ctx)
		if err != nil {
			return nil, bridge.Explain(e.name(), err)
		}

		for i, table := range e.checked.tablesOfIDs {
			switch earlier := found[i]; {
			case table == "":
			case earlier.table == "":
				found[i] = finder{place: place, table: table, entry: e.name()}
			case earlier.place != place || earlier.table != table:
				return nil, fmt.Errorf("the id %q is ambiguous: it occurs in the databases %s and %s (hint: choose one with --database)", ids[i], earlier.entry, e.name())
			}
		}
	}

	if i := slices.IndexFunc(found, func(f finder) bool { return f.table == "" }); i >= 0 {
		return nil, fmt.Errorf("nothing was replayed, because no selected event in any database has the id %q (hint: `walferry find` shows what has become of an event)", ids[i])
	}
	return with, nil
}

// takeTurns replays one entry after the other.
func (c *Cluster) takeTurns(ctx context.Context, entries []Entry) error {
	var unmatched []error
	for i := range entries {
		e := &entries[i]
		e.whole.remaining = namesOf(entries[i:])
		c.Begin(&e.Options)
		report, err := e.replay(ctx)
		if err == nil && e.Rows && e.whole.stored {
			err = bridge.Explain(e.name(), putState(context.WithoutCancel(ctx), e.DB, e.whole.id, nil))
		}
		err = c.End(&e.Options, report, err)
		e.release()

		if err != nil {
			return errors.Join(err, abandon(ctx, entries[i:]))
		}
		if report.unmatched != nil {
			unmatched = append(unmatched, bridge.Explain(e.name(), report.unmatched))
		}
	}

	if len(unmatched) == len(entries) {
		return errors.Join(unmatched...)
	}
	return nil
}

// abandon ends a replay whose first remaining entry has failed. It returns the error that says how
// the others are replayed, or nil if there are none.
func abandon(ctx context.Context, remaining []Entry) error {
	whole := remaining[0].whole
	if whole.stored && !whole.canResume() {
		forgetAll(ctx, remaining)
	}
	if len(remaining) == 1 {
		return nil
	}

	names := namesOf(remaining)
	advice := commandFor(remaining, names) + " replays the databases that are not complete"
	if whole.canResume() {
		advice = state.Command(state.ResumeArguments(whole.id, true)) + " continues the whole replay"
	}
	return fmt.Errorf("not replayed yet: %s (hint: %s)", finding.Some(names[1:]), advice)
}

// forgetAll deletes the states of a replay that has not begun. One that stays can be resumed.
func forgetAll(ctx context.Context, entries []Entry) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishTimeout)
	defer cancel()
	for _, e := range entries {
		_ = putState(ctx, e.DB, e.whole.id, nil)
	}
}

// resume returns the entries in which the replay is not complete, and those that cannot tell.
func (w *whole) resume(ctx context.Context, all []Entry) (entries []Entry, _ error) {
	for _, e := range all {
		if e.DB.Store == nil {
			continue
		}
		values, err := e.DB.Store.Read(ctx)
		var s *State
		if err == nil {
			s, err = stateIn(values, e.DB.CheckpointKey(), w.id)
		}

		switch {
		case errors.Is(err, errNoState):
			continue
		case err != nil:
			e.Unable = bridge.Explain(e.name(), err)
		default:
			w.adopt(s, e.Options)
			e.Rows = s.FromTable
		}
		if e.Rows && e.Unable == nil {
			e.restore(s)
			e.Resume = ""
		}
		entries = append(entries, e)
	}

	if len(entries) > 0 {
		return entries, nil
	}
	err := noState(w.id)
	if len(all) == 1 {
		return nil, bridge.Explain(all[0].name(), err)
	}
	return nil, fmt.Errorf("%w (hint: %s)", err, err.Hint)
}
