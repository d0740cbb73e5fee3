// Package deployment reads the facts about the deployment that has a file's name or slot, for configchange.Compare. It changes nothing. It knows both
// sources, because an edit may change the source.
package deployment

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/pgstate"
)

// Read is database.DB.ReadDeployment.
func Read(ctx context.Context, db database.DB, conn *pgx.Conn) (d configchange.Deployment, err error) {
	catalog, err := ReadCatalog(ctx, db, conn)
	if err != nil {
		return d, err
	}
	values, err := database.ReadValues(ctx, db)
	if err != nil {
		return d, err
	}
	if db.Database.Polls() {
		d, err = poll.New(db).Deployment(ctx, conn, values, catalog.SystemID)
		d.Readers = catalog.Readers
	} else {
		d, err = readSlot(ctx, db, conn, catalog, values)
	}
	if err == nil {
		d.EmptyPayloads, err = emptyPayloads(ctx, db, conn, values)
	}
	d.DecodesBacklog = d.EmptyPayloads != nil && decodesBacklog(ctx, db, conn)
	d.Forbidden = catalog.Forbidden
	return d, err
}

// readSlot is Read for a file that reads the WAL. values are those of its store.
func readSlot(ctx context.Context, db database.DB, conn *pgx.Conn, catalog *Catalog, values state.Values) (d configchange.Deployment, err error) {
	key := db.CheckpointKey()
	d = configchange.Deployment{
		InStore:            values[key] != nil,
		Recorded:           configchange.RecordIn(values, key, catalog.SystemID),
		Readers:            catalog.Readers,
		PublicationMissing: !slices.Contains(catalog.Publications, db.Database.Publication),
	}
	if d.Move, err = findMove(ctx, db, conn, values); err != nil {
		return d, err
	}
	if d.InStore {
		d.Tables, err = db.Remember(values).Memory().Survey(ctx, conn, catalog.SystemID)
		return d, err
	}
	if !slices.ContainsFunc(d.Readers, func(r configchange.Reader) bool { return r.Slot != "" }) {
		return d, nil
	}
	stored, err := ReadCheckpoints(ctx, db, conn)
	if err != nil {
		return d, err
	}
	for i := range d.Readers {
		r := &d.Readers[i]
		if r.Slot != "" {
			r.Names = NamesOf(r.Slot, stored, catalog.SystemID)
		}
		if r.Slot != db.Database.Slot {
			continue
		}
		for _, name := range r.Names {
			if name == db.Database.Name || db.Store == nil { // without a store, the name means nothing
				d.Recorded = configchange.RecordIn(stored, name+"/"+r.Slot, catalog.SystemID)
			}
		}
		if d.Tables.Others, err = db.Sources().OthersAmong(ctx, conn, r.Tables); err != nil {
			return d, err
		}
	}
	return d, nil
}

// ReadCheckpoints returns the checkpoints of all deployments in the file's store, and of those that keep their state beside the events.
// The latter come with their recorded destinations. After an error, the result has those that were found until then.
func ReadCheckpoints(ctx context.Context, db database.DB, conn *pgx.Conn) (state.Values, error) {
	all, err := pgstate.ListOn(ctx, conn)
	store, isShared := db.Store.(state.Shared)
	if err != nil || !isShared {
		return all, err
	}
	inStore, err := store.List(ctx)
	if err != nil {
		return all, fmt.Errorf("look for the checkpoints of other slots in %s: %w", db.Store.Place(), err)
	}
	maps.Copy(all, inStore)
	return all, nil
}

// NamesOf returns the names under which a slot of a cluster has a checkpoint. The name of the latest comes first.
func NamesOf(slot string, stored state.Values, systemID string) []string {
	found := map[string]*checkpoint.Checkpoint{}
	for key, value := range stored {
		name, rest, _ := strings.Cut(key, "/")
		if rest != slot {
			continue
		}
		if c, err := checkpoint.Parse(value); err == nil && c.SystemID == systemID {
			found[name] = c
		}
	}
	return slices.SortedFunc(maps.Keys(found), func(a, b string) int { return found[b].Time.Compare(found[a].Time) })
}
