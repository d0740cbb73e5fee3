package outbox

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
)

// The payloads of many events travel as one value, which Postgres splits. An array in text form would need each quote
// escaped, or bytes as hex, and not every driver can send an array in binary form.

// payloadParameters is the number of arguments that joinPayloads returns.
const payloadParameters = 3

// splitPayloads returns SQL with a row for each payload. first is the number of its first parameter.
func (w *Writer) splitPayloads(first int) string {
	if w.cfg.Binary {
		return fmt.Sprintf("substr($%d::bytea, unnest($%d::int[]), unnest($%d::int[]))", first, first+1, first+2)
	}
	// Not string_to_table, which writes a temporary file above work_mem.
	return fmt.Sprintf("unnest(string_to_array($%d::text, $%d::text, $%d::text))::%s", first, first+1, first+2, w.payloadType())
}

// joinPayloads returns the arguments of splitPayloads.
func (w *Writer) joinPayloads(rows [][]any) []any {
	if w.cfg.Binary {
		return joinBytes(rows)
	}
	return joinTexts(rows)
}

// joinTexts returns the joined payloads, the boundary between them, and what stands for NULL.
// As in MIME, the boundary is random and new each time, so that no payload can contain it. It has 128 random bits.
func joinTexts(rows [][]any) []any {
	boundary, null := rand.Text(), rand.Text()
	size := 0
	for _, row := range rows {
		payload, _ := row[rolePayload].([]byte)
		size += len(boundary) + max(len(payload), len(null))
	}
	var joined strings.Builder
	joined.Grow(size)
	for i, row := range rows {
		if i > 0 {
			joined.WriteString(boundary)
		}
		if payload, ok := row[rolePayload].([]byte); ok {
			joined.Write(payload)
		} else {
			joined.WriteString(null)
		}
	}
	return []any{joined.String(), boundary, null}
}

// joinBytes returns the joined payloads, and the arrays of their starts and lengths. Those of a tombstone are NULL.
func joinBytes(rows [][]any) []any {
	payloads, places := make([][]byte, len(rows)), make([][]any, len(rows))
	start := 1
	for i, row := range rows {
		payload, ok := row[rolePayload].([]byte)
		payloads[i], places[i] = payload, []any{nil, nil}
		if ok {
			places[i] = []any{strconv.Itoa(start), strconv.Itoa(len(payload))}
		}
		start += len(payload)
	}
	return []any{bytes.Join(payloads, nil), array(places, 0), array(places, 1)}
}

// copyPayload returns the argument for the payload of a single event.
func (w *Writer) copyPayload(row []any) any {
	payload, ok := row[rolePayload].([]byte)
	switch {
	case !ok:
		return nil
	case w.cfg.Binary:
		return bytes.Clone(payload)
	}
	return string(payload)
}
