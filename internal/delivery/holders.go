package delivery

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Holders are Kafka topics on whose records a command relies when it counts rows as delivered. They may have
// acknowledged nothing, because a mirror or another relay has filled them.
type Holders []broker.Identity

// FindHolders returns those of the named topics that exist. Call it before their records are read.
func FindHolders(ctx context.Context, db database.DB, reader broker.Reader, names []string) (Holders, error) {
	if !db.Sink.IsKafka() || len(names) == 0 {
		return nil, nil
	}
	ids, err := reader.IDs(ctx, names)
	if err != nil {
		return nil, fmt.Errorf("read the identities of the topics: %w", err)
	}
	var holders Holders
	for name, id := range ids {
		if id != broker.Deleted {
			holders = append(holders, broker.Identity{Name: name, ID: id})
		}
	}
	return holders, nil
}

// Note stores the topics that the state lacks, so that their deletion is noticed as a loss.
func (h Holders) Note(ctx context.Context, db database.DB) error {
	if len(h) == 0 {
		return nil
	}
	stored, err := db.Store.Read(ctx)
	if err != nil {
		return err
	}
	return noteCopies(ctx, db, stored, without(h, usedTopics(db, stored)))
}

// AssumedHolders returns the existing topics of the rows that a person declares delivered. It skips the tables that the
// streak covers completely, because their topics have acknowledged them.
func AssumedHolders(ctx context.Context, db database.DB, snapshot *table.Snapshot, resolved *database.Resolved, streak *Streak) (Holders, error) {
	topics := map[string]bool{}
	namings := config.TopicNamings(&db.Database)
	for _, q := range resolved.FitQueries() {
		outbox := db.Database.Outbox[q.Source]
		if t := streak.Tables[outbox.Table]; t == nil || t.whole() {
			continue
		}
		skips, err := snapshot.Skips(ctx, q)
		if err != nil {
			return nil, err
		}
		if skips {
			continue
		}
		r := newNamedRoute(namings[q.Source], db.Table(outbox).Columns, outbox.Table)
		if err := addTopicsOfRows(ctx, db, snapshot, r, topics); err != nil {
			return nil, fmt.Errorf("find the topics of table %s: %w", outbox.Table, err)
		}
	}
	reader, err := db.NewReader(ctx, broker.Patience{Timeout: time.Minute})
	if reader == nil {
		return nil, err
	}
	defer reader.Close()
	return FindHolders(ctx, db, reader, slices.Collect(maps.Keys(topics)))
}

// addTopicsOfRows adds the topics that a route gives the rows of its table, unless they are ignored.
func addTopicsOfRows(ctx context.Context, db database.DB, snapshot *table.Snapshot, r *namedRoute, topics map[string]bool) error {
	var columns, texts []string
	for _, i := range r.used {
		name := r.ev.Layout.Columns[i].Name
		columns = append(columns, name)
		texts = append(texts, table.TextSQL(pg.QuoteIdentifier(name)))
	}
	from := replication.Table{Schema: r.ev.Layout.Schema, Name: r.ev.Layout.Table}
	sql := "/* walferry:topics */ select distinct array[" + strings.Join(texts, ", ") + "]::text[] from " + from.String()
	return snapshot.With(func(conn *pgx.Conn) error {
		if err := searchpath.Exec(ctx, conn, table.Lock(from)); err != nil { // a rewritten table would look empty
			return err
		}
		var values [][]byte
		_, err := searchpath.ForEachRow(ctx, conn, sql, nil, []any{&values}, func() error {
			topic, named := r.topic(func(column string) []byte { return values[slices.Index(columns, column)] })
			if named && !config.IgnoresTopic(&db.Database, topic) {
				topics[topic] = true
			}
			return nil
		})
		return err
	})
}
