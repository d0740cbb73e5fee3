// Package sample shows the record that a row or a logical message would become, without any server.
package sample

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/jsondepth"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/sink/file"
)

// Sample is a row or a logical message that a person has written down.
type Sample struct {
	Table  string // schema.table of a row
	Prefix string // of a logical message; empty for a row
	// JSON is the content of the message, or the row as row_to_json prints it. A column's name may end in a cast, as in "id::uuid".
	JSON []byte
}

// Print writes the record of s to w, in the form of the file sink. The decoder and the router are those of the bridge. The position is a
// placeholder, and the commit time is 2000-01-01.
func Print(ctx context.Context, db database.DB, s Sample, w io.Writer) error {
	db.Offline = true
	saved := decode.Saved{Position: event.Position{SystemID: "1", Timeline: 1, CommitLSN: 1}, Committed: time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC), Table: s.Table}
	if s.Prefix != "" {
		saved.WAL = pgoutput.AppendMessage(nil, true, 0, s.Prefix, s.JSON)
	} else if err := readRow(s.JSON, &saved); err != nil {
		return err
	}
	ev, err := decode.NewDecoder(db.DecodeConfig()).DecodeSaved(saved)
	if ev != nil && db.Ignoring().Event(ev, err) {
		return errors.New("the sample gives no record: " + ignored.Why)
	}
	if err == nil {
		lines := file.New(w, db.Publishing().Config)
		defer lines.Close()
		if err = lines.Publish(ctx, ev, time.Now(), func(error) {}); err == nil {
			return lines.Flush(ctx)
		}
	}
	if e, ok := errors.AsType[*decode.ContractError](err); ok {
		if e.AllRows {
			return fmt.Errorf("the sample has no column %q", e.Column)
		}
		err = route.Reject(route.Invalid, "%s", e.Why())
	}
	if e, ok := errors.AsType[*route.PoisonError](err); ok {
		return fmt.Errorf("the sample is poison of the kind %s: %s%s", e.Kind, e.Reason, table.Naming("", e.Column))
	}
	return fmt.Errorf("the sample gives no record: %w", err)
}

// readRow makes saved the insert that Postgres would send for a row.
func readRow(object []byte, saved *decode.Saved) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(object, &members); err != nil {
		return errors.New("the sample " + jsondepth.Reason(object, "is not a JSON object (hint: SELECT row_to_json(o) FROM outbox o LIMIT 1 prints one)"))
	}
	var row []pgoutput.Value
	for member, raw := range members {
		value, kind := columnOf(raw)
		name, cast, _ := strings.Cut(member, "::")
		t, ok := pgtype.NewMap().TypeForName(cmp.Or(cast, kind))
		if !ok {
			return fmt.Errorf("the sample's column %q has an unknown type: use the names of pg_type, such as int8 or timestamptz", member)
		}
		row, saved.Columns, saved.Types = append(row, value), append(saved.Columns, name), append(saved.Types, decode.Type{OID: t.OID, Modifier: -1})
	}
	saved.WAL = pgoutput.AppendInsert(nil, 1, row)
	return nil
}

// columnOf returns the text that Postgres would send for a JSON value, and the most likely type of its column.
func columnOf(raw []byte) (value pgoutput.Value, kind string) {
	switch raw[0] {
	case 'n':
		return pgoutput.Null(), "text"
	case 't', 'f':
		return pgoutput.Text(raw[:1]), "bool"
	case '{', '[':
		return pgoutput.Text(raw), "json"
	case '"':
		var text string
		_ = json.Unmarshal(raw, &text) // the object is valid, so its strings are
		if strings.HasPrefix(text, `\x`) {
			return pgoutput.Text(text), "bytea"
		}
		if at, err := time.Parse(time.RFC3339, text); err == nil && !strings.HasSuffix(text, "Z") { // Postgres never writes Z
			return pgoutput.Text(at.UTC().Format("2006-01-02 15:04:05.999999-07")), "timestamptz"
		}
		return pgoutput.Text(text), "text"
	}
	if _, err := strconv.ParseInt(string(raw), 10, 32); err == nil {
		return pgoutput.Text(raw), "int4"
	}
	if bytes.ContainsAny(raw, ".eE") {
		return pgoutput.Text(raw), "numeric"
	}
	return pgoutput.Text(raw), "int8"
}
