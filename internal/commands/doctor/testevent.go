package doctor

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/route"
)

// testName is the topic, the type and the key of a test event.
const testName = "walferry.test"

// payloadTypeSQL returns the type of column $3 in a table whose name is like $1.$2, without its domains.
const payloadTypeSQL = `
with recursive types(oid, depth) as (
		(select atttypid, 0 from pg_catalog.pg_attribute join pg_catalog.pg_class c on c.oid = attrelid
			join pg_catalog.pg_namespace s on s.oid = relnamespace
		where relkind in ('r', 'p') and attname = $3 and nspname like $1 and relname like $2 limit 1)
	union all
		select typbasetype, depth + 1 from types join pg_catalog.pg_type using (oid) where typtype = 'd'
)
select oid from types order by depth desc limit 1`

// testEvents returns a test event for each source of events, in its format and with its type of payload.
func testEvents(ctx context.Context, db database.DB, found *finding.List) (events []broker.TestEvent) {
	decoding := db.DecodeConfig()
	tables := decoding.Tables
	for _, m := range decoding.Messages {
		tables = append(tables, decode.Table{Columns: m.Members})
	}
	types, err := payloadTypes(ctx, db, tables)
	if err != nil {
		found.Add(finding.Note, "test event", "has a jsonb payload, because the types of database "+db.Database.Name+" cannot be read", "real events may differ")
	}
	routes := db.RouteConfig()
	live := slices.Clone(routes.Sources)
	for i, source := range live { // the steps need real values, and may ask other servers
		routes.Sources[i] = route.Source{Topic: route.MustTemplate(testName), Format: source.Format}
	}
	routes.PositionHeader = ""
	router := route.New(routes)
	for i, routing := range db.Database.Sources() {
		if turnedOff := i >= len(decoding.Tables) && decoding.Messages[i-len(decoding.Tables)].Prefix == ""; turnedOff {
			continue
		}
		e := broker.TestEvent{Event: testRow(tables[i], types[i]), Routing: routing, Topics: live[i].Patterns()}
		e.Event.Source = i
		if err := router.Fill(ctx, &e.Message, e.Event); err != nil {
			found.Fail("test event", "it is not sent", err)
			continue
		}
		events = append(events, e)
	}
	return events
}

// payloadTypes returns the type of the payload for each table. Where that is unknown, it is jsonb.
func payloadTypes(ctx context.Context, db database.DB, tables []decode.Table) ([]uint32, error) {
	types := slices.Repeat([]uint32{decode.JSONBOID}, len(tables))
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return types, db.PG.With(ctx, func(conn *pgx.Conn) error {
		for i, t := range tables {
			err := conn.QueryRow(ctx, payloadTypeSQL, quote.Like(t.Schema), quote.Like(t.Name), t.Columns[decode.RolePayload].Name).Scan(&types[i])
			if err != nil && !errors.Is(err, pgx.ErrNoRows) {
				return err
			}
		}
		return nil
	})
}

// testRow returns an event that no outbox has.
func testRow(t decode.Table, payloadType uint32) *decode.Event {
	id := "test_" + rand.Text()
	now := time.Now()
	form := `{"id":%q,"data":{},"type":%q,"version":null,"timestamp":%q}`
	if payloadType == decode.JSONBOID { // as Postgres prints it
		form = `{"id": %q, "data": {}, "type": %q, "version": null, "timestamp": %q}`
	}
	payload := fmt.Appendf(nil, form, id, testName, now.UTC().Format(time.RFC3339))
	if payloadType == decode.ByteaOID {
		payload = hex.AppendEncode([]byte(`\x`), payload)
	}
	ev := &decode.Event{ID: []byte(id), AggregateID: []byte(testName), Type: []byte(testName), Payload: payload, Committed: now}
	ev.Layout = decode.NewLayout(t, ev)
	ev.Layout.Types[decode.RolePayload].OID = payloadType
	ev.PayloadHex = payloadType == decode.ByteaOID
	return ev
}
