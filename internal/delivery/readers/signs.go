package readers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

// Schema is that of the list.
const Schema = "walferry_readers"

// WhyOmitted says why there is no list.
func WhyOmitted(publications []string) string {
	return "there is no list of readers, because publication " + strings.Join(publications, " and ") + " would send that table to its subscribers. " +
		"Only several readers of one table need it"
}

// unnamedPoller stands for the pollers whose names the role may not read.
const unnamedPoller = "a poller"

// ReadWithSigns is Read for a command that deletes. If the list is missing, each sign of another reader counts as a
// reader that releases no row. That also holds if somebody else's publication contains the list, because
// `walferry init` has then not registered the first reader. conn must not be in a transaction.
func ReadWithSigns(ctx context.Context, conn *pgx.Conn, settings database.Settings) (*List, error) {
	l, err := Read(ctx, conn, &settings.Database)
	if err != nil {
		return nil, err
	}
	if l.Exists {
		if publications, err := database.ForeignPublications(ctx, settings, conn, Schema); len(publications) == 0 {
			return l, err
		}
	}
	signs, err := l.signs(ctx, conn, &settings.Database)
	for _, reader := range signs {
		l.suspected = append(l.suspected, Entry{Reader: reader, Outbox: "*.*", unregistered: true})
	}
	return l, err
}

// signs is Unlisted, with the readers for which there is less evidence.
func (l *List) signs(ctx context.Context, conn *pgx.Conn, db *config.Database) ([]string, error) {
	signs, err := l.Unlisted(ctx, conn)
	if err != nil {
		return nil, err
	}
	// A poller may read the names of all pollers. Other roles may see only the view.
	if len(signs) == 0 && !db.Polls() && mayReadPolling(ctx, conn, "tables") {
		var polled bool
		err := conn.QueryRow(ctx, polledSQL, slices.DeleteFunc(slices.Collect(maps.Keys(l.own)), l.Polled)).Scan(&polled)
		if err != nil && !isMissingOrForbidden(err) {
			return nil, fmt.Errorf("look for pollers of the outbox tables: %w", err)
		}
		if polled {
			signs = append(signs, unnamedPoller)
		}
	}
	if l.Exists { // a name alone must not keep rows permanently
		return signs, nil
	}
	var slots []string
	if err := conn.QueryRow(ctx, unnotedSQL()).Scan(&slots); err != nil {
		return nil, fmt.Errorf("look for other slots: %w", err)
	}
	for _, slot := range slots {
		if isRetention := config.MainSlot(slot) != slot; slot != db.Slot && !isRetention {
			signs = append(signs, slotName(slot))
		}
	}
	return signs, nil
}

const polledSQL = `/* walferry:polled */ select exists (select from walferry_poll.tables where not switched and outbox = any($1::text[]))`

// unnotedSQL returns the slots with walferry in their name whose tables no comment tells. The first releases have
// written none, and nor does a role that does not own the publication.
func unnotedSQL() string {
	return `/* walferry:unnoted */ select array_agg(slot_name::text order by slot_name) from pg_catalog.pg_replication_slots
	where database = current_database() and plugin = 'pgoutput' and not temporary and slot_name ~ 'walferry'
		and not exists (select from pg_catalog.pg_publication p where strpos(obj_description(p.oid, 'pg_publication'), ` + TablesLabelSQL() + `) > 0)`
}
