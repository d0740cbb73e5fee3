package confignew

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/source/edit"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring/deployment"
)

// relation is what a new file has to do with a slot or a poller that exists. A higher value is a closer relation.
type relation int

const (
	otherService     relation = iota // it reads other tables
	otherDestination                 // it reads the file's table for another destination
	undecided                        // it reads the file's table, and its destination is not known
	sameDeployment
)

// deployed is a slot or a poller of walferry.
type deployed struct {
	edit.Reader
	name        string // the file's own if that of a slot is not known
	setUp       bool   // `walferry init` has noted its tables; a slot may also have been created for this file by hand
	relation    relation
	destination string       // "" if it is not known
	recorded    *edit.Record // nil if it is not known
}

func (d deployed) String() string {
	text := "the poller " + d.name
	if d.Slot != "" {
		text = "slot " + d.Slot
	}
	text += " publishes " + cmp.Or(finding.Some(d.Tables), "events")
	if d.destination != "" {
		text += " to " + d.destination
	}
	return text
}

// keys returns what a file needs to continue the deployment.
func (d deployed) keys() string {
	if d.Slot == "" {
		return "name: " + d.name
	}
	return fmt.Sprintf("name: %s, slot: %s and publication: %s", d.name, d.Slot, d.Publication)
}

// lookTimeout limits each question to a server. A file is often written before its servers exist.
const lookTimeout = 5 * time.Second

// ChooseNames looks at the deployments in the database of db, which is f as it stands. It gives f the name, the slot and the publication of the
// same deployment, or ones that no other has. If Postgres cannot be reached, it changes nothing, and says so.
func (f *File) ChooseNames(ctx context.Context, db database.DB) []Line {
	var catalog *deployment.Catalog
	err := look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) {
		catalog, err = deployment.ReadCatalog(ctx, db, conn)
		return err
	})
	if err != nil {
		f.unreachable = true
		return f.notInspected()
	}
	all := f.findDeployed(ctx, db, catalog)
	var lines []Line
	if catalog.Forbidden != nil {
		lines = f.notInspected()
	}
	if f.named {
		return append(lines, f.chooseByName(catalog, all)...)
	}
	return append(lines, f.chooseByDestination(db, catalog, all)...)
}

func (f *File) notInspected() []Line {
	const reason = "the database could not be inspected. "
	if f.named {
		return []Line{{"note", reason + "If it already has an outbox table or a walferry, write this file again with --admin-dsn"}}
	}
	return []Line{{"note", reason + "If another walferry uses it, this file may take that one's events: " +
		"write it again with --admin-dsn, or with a --name of its own. Add --table if your application has created the outbox"}}
}

// chooseByDestination continues the deployment that has the file's table and destination.
func (f *File) chooseByDestination(db database.DB, catalog *deployment.Catalog, all []deployed) []Line {
	if len(all) == 0 {
		return nil
	}
	closest := closestOf(all)
	own := f.ownNames(db, catalog, all, closest.relation)
	sameSource := f.Polls == (closest.Slot == "")
	switch {
	case closest.relation == otherService:
		f.take(own)
		return []Line{{"note", fmt.Sprintf("%s. This file is for another table, so it has its own %s", closest, own.keys())}}
	case closest.relation == otherDestination:
		f.take(own)
		note := fmt.Sprintf("%s. This file is for a second destination, so it has its own %s. To replace the first instead, write it with --name %s, "+
			"and see docs/guides/brokers.md", closest, own.keys(), closest.nameFlag())
		return append([]Line{{"note", note}}, warnOfStopped(all)...)
	case !sameSource:
		f.Name = closest.name
		return []Line{{"warning", fmt.Sprintf("%s, and this file has another source. To switch, see docs/guides/polling.md. For a second deployment, set %s",
			closest, own.keys())}}
	case closest.relation == undecided:
		f.take(closest)
		return []Line{{"warning", fmt.Sprintf("%s, and its destination is not known. This file continues that deployment, and takes its events. "+
			"For a second destination, set %s", listUndecided(all), own.keys())}}
	}
	f.take(closest)
	return []Line{{"note", fmt.Sprintf("%s. This file continues that deployment, with %s", closest, closest.keys())}}
}

func closestOf(all []deployed) deployed {
	return slices.MaxFunc(all, func(a, b deployed) int { return cmp.Compare(a.relation, b.relation) })
}

// warnOfStopped is for a file that begins a new deployment. It may be meant to replace one that has the same table, and does not run.
func warnOfStopped(all []deployed) (lines []Line) {
	for _, d := range all {
		if d.relation != otherService && !d.Active {
			lines = append(lines, Line{"warning", fmt.Sprintf("%s, and is stopped: with this file, its waiting events stay unsent. "+
				"To continue it instead, delete this file, and run `%s` with the same other flags", d, quote.Command("walferry config new --name %s", d.nameFlag()))})
		}
	}
	return lines
}

// listUndecided names the first deployment whose destination is not known, and then any others.
func listUndecided(all []deployed) string {
	var found []string
	for _, d := range all {
		if d.relation == undecided {
			found = append(found, d.String())
		}
	}
	if len(found) == 1 {
		return found[0]
	}
	return found[0] + " (also, " + finding.Some(found[1:]) + ")"
}

func (f *File) take(d deployed) {
	f.Name = d.name
	f.slot = d.Slot
	f.publication = d.Publication
	if d.setUp {
		f.continued = &d
	}
}

func look(ctx context.Context, db database.DB, do func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	return setup.AsOwner(ctx, db, func(conn *pgx.Conn) error { return do(ctx, conn) })
}

// findDeployed returns the readers of the catalog that are walferry's.
func (f *File) findDeployed(ctx context.Context, db database.DB, catalog *deployment.Catalog) (all []deployed) {
	candidates := catalog.Readers
	if f.named { // a new slot in the place of a lost one would hide the gap
		candidates = slices.Concat(candidates, catalog.Missing)
	}
	if len(candidates) == 0 {
		return nil
	}
	var stored state.Values
	_ = look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) { // after an error, less is known
		stored, err = deployment.ReadCheckpoints(ctx, db, conn)
		return err
	})
	for _, r := range candidates {
		if r.Slot != "" {
			r.Names = deployment.NamesOf(r.Slot, stored, catalog.SystemID)
		}
		isMissing := r.Slot != "" && !slices.Contains(catalog.Slots, r.Slot)
		if isMissing && !slices.Contains(r.Names, f.Name) {
			continue
		}
		hasUsualName := r.Slot == f.slot || r.Slot == environmentSlot
		if len(r.Names) == 0 && r.Publication == "" && !hasUsualName {
			continue
		}
		d := deployed{Reader: r, name: f.Name}
		if len(r.Names) > 0 {
			d.name = r.Names[0]
		}
		d.setUp = r.Publication != "" || len(r.Tables) > 0
		d.Publication = cmp.Or(r.Publication, f.publication)
		if !d.setUp || db.Sources().Shared(r.Tables) != "" {
			d.relation = d.compareDestinations(ctx, d.open(db))
		}
		all = append(all, d)
	}
	return all
}

// open returns db with the position of d.
func (d deployed) open(db database.DB) database.DB {
	return db.Reopen(func(s *database.Settings) {
		s.Database.Name = d.name
		s.Database.Slot = d.Slot
		s.Database.Publication = d.Publication
		s.Database.Source = config.SourceWAL
		if d.Slot == "" {
			s.Database.Source = config.SourcePoll
		}
	})
}

// compareDestinations finds out whether d publishes to the destination of db, which has its position. It notes that of d.
func (d *deployed) compareDestinations(ctx context.Context, db database.DB) relation {
	var found edit.Deployment
	err := look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) {
		found, err = deployment.Read(ctx, db, conn)
		return err
	})
	file := database.FileOf(db)
	d.recorded = found.Recorded
	d.destination = d.StateIn
	if found.Recorded != nil {
		d.destination = found.Recorded.String()
	}
	_, inPostgres := db.Store.(state.Tables)
	keepsStateInBroker := db.Store != nil && !inPostgres
	was := found.Recorded
	sameAddress := was != nil && was.Kind == file.Record.Kind && was.Address == file.Record.Address
	lettersElsewhere := found.Polling.Letters != "" && found.Polling.Letters != file.Letters
	inOtherKindOfBroker := d.StateIn != "" && d.StateIn != file.Record.Kind
	storeLacksIt := err == nil && db.Store != nil && !found.InStore
	switch {
	case sameAddress, keepsStateInBroker && found.InStore: // a broker may have several addresses
		return sameDeployment
	case was != nil, lettersElsewhere:
		return otherDestination
	case found.InStore && d.Slot != "":
		return byCopyOfCheckpoint(db)
	case inOtherKindOfBroker, storeLacksIt && d.setUp:
		return otherDestination
	}
	return undecided
}

// byCopyOfCheckpoint decides for a checkpoint in Postgres that has no recorded destination. A file that has got its events has a copy beside it.
func byCopyOfCheckpoint(db database.DB) relation {
	store, hasCopies := db.Store.(state.Copied)
	if !hasCopies || db.Sink.File == "" || config.IsStream(db.Sink.File) {
		return undecided
	}
	if c, _, _ := store.Copy(); c != nil {
		return sameDeployment
	}
	return otherDestination
}

// ownNames returns a name, a slot and a publication that nobody has. They end with what sets the file apart.
func (f *File) ownNames(db database.DB, catalog *deployment.Catalog, all []deployed, closest relation) deployed {
	label := config.SinkKey(db.Sink)
	if closest == otherService {
		schema, table, _ := strings.Cut(db.Sources().Tables[0].Table, ".")
		label = schema
		if schema == "public" {
			label = table
		}
	}
	const maxStem = 40 // leaves room for the number, and for what a slot's name adds
	stem := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(f.Name+"_"+label), "_")
	stem = stem[:min(len(stem), maxStem)]
	for n := 1; ; n++ {
		own := deployed{name: stem}
		if n > 1 {
			own.name = fmt.Sprint(stem, "_", n)
		}
		slot := slotOf(own.name)
		nameTaken := slices.ContainsFunc(all, func(d deployed) bool { return d.name == own.name })
		if nameTaken || slices.Contains(catalog.Slots, slot) {
			continue
		}
		if !f.Polls {
			own.Slot = slot
			own.Publication = slot
		}
		return own
	}
}
