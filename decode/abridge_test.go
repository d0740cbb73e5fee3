package decode_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// abridged returns what is left of a message that comes in parts of random sizes.
func abridged(d *decode.Decoder, m []byte, seed uint64) (short []byte) {
	random := rand.New(rand.NewPCG(seed, 0))
	for len(m) > 0 {
		n := 1 + random.IntN(min(len(m), 1+random.IntN(50)))
		short = d.Abridge(bytes.Clone(m[:n:n]), len(m)-n)
		m = m[n:]
	}
	return short
}

// limited returns a decoder inside of a transaction that knows the tables of begun.
func limited(t *testing.T, maxRecord int) *decode.Decoder {
	t.Helper()
	typed := decode.DefaultColumns()
	typed[decode.RoleType].Header = "kind"
	d := decode.NewDecoder(decode.Config{
		Tables: []decode.Table{
			{Schema: "public", Name: "outbox", Columns: decode.DefaultColumns()},
			{Schema: "public", Name: "outbox_bytea", Columns: typed},
		},
		Messages: []decode.Messages{{Prefix: "outbox", Members: typed}}, SystemID: "7000", MaxRecord: maxRecord, Unread: func([]byte) {},
	})
	feed(t, d, pgoutput.AppendBegin(nil, 0x2000, commitTime, 1),
		relation(outboxOID, "outbox", jsonbOID), relation(byteaOID, "outbox_bytea", 17), relation(otherOID, "other", jsonbOID))
	return d
}

// sameAs decodes a message, and once more what Abridge leaves of it: both must mean the same.
func sameAs(t *testing.T, m []byte, maxRecord int, seed uint64) {
	t.Helper()
	whole, parts := limited(t, maxRecord), limited(t, maxRecord)
	want, wantErr := whole.Decode(m)
	short := abridged(parts, m, seed)
	got, err := parts.Decode(short)
	after, _ := parts.Transaction()
	wantAfter, _ := whole.Transaction()
	if (err == nil) != (wantErr == nil) || after != wantAfter {
		t.Fatalf("%.200q became %.200q: %v, then %+v, want %v, then %+v", m, short, err, after, wantErr, wantAfter)
	}
	if _, ok := errors.AsType[*decode.ContractError](wantErr); ok && err.Error() != wantErr.Error() {
		t.Fatalf("%.200q became %.200q: %v, want %v", m, short, err, wantErr)
	}
	if err != nil {
		return
	}
	if got.Kind != want.Kind {
		t.Fatalf("%.200q became %.200q: kind %d, want %d", m, short, got.Kind, want.Kind)
	}
	if got.Kind != decode.Row && got.Kind != decode.Message {
		return
	}
	sameEvent(t, &got.Event, &want.Event, maxRecord)
	next, err := parts.Decode(message(`{"id":1,"aggregatetype":"o","aggregateid":"k","payload":1}`))
	if err != nil || next.Event.Omitted != 0 {
		t.Fatalf("the next event: %v, %d bytes omitted", err, next.Event.Omitted)
	}
}

func sameEvent(t *testing.T, got, want *decode.Event, maxRecord int) {
	t.Helper()
	recorded := 0 // bytes of the record that are omitted
	for _, v := range []struct {
		name      string
		got, want []byte
		recorded  bool
	}{
		{"id", got.ID, want.ID, true},
		{"aggregateid", got.AggregateID, want.AggregateID, true},
		{"type", got.Type, want.Type, len(got.Headers) > 0},
		{"payload", got.Payload, want.Payload, true},
		{"aggregatetype", got.AggregateType, want.AggregateType, false},
	} {
		omitted := len(v.want) - len(v.got)
		if (v.got == nil) != (v.want == nil) || !bytes.HasPrefix(v.want, v.got) {
			t.Errorf("%s is %.100q, want %.100q", v.name, v.got, v.want)
		}
		if omitted > 0 && len(v.want) <= maxRecord || len(v.got) > 2*maxRecord+2 {
			t.Errorf("of %d bytes of %s %d are omitted, a record may have %d", len(v.want), v.name, omitted, maxRecord)
		}
		if v.name == "payload" && got.PayloadHex {
			omitted /= 2
		}
		if v.recorded {
			recorded += omitted
		}
	}
	if got.Omitted != recorded || want.Omitted != 0 {
		t.Errorf("%d and %d bytes omitted, want %d and 0", got.Omitted, want.Omitted, recorded)
	}
	if got.Position != want.Position || got.Source != want.Source || got.PayloadHex != want.PayloadHex || len(got.Headers) != len(want.Headers) {
		t.Errorf("event %+v, want %+v", got, want)
	}
}

func TestAbridge(t *testing.T) {
	long := strings.Repeat("ä", 500)
	for name, m := range map[string][]byte{
		"row": row(outboxOID, "1", "order", "extra", "k", "T", "{}"), "row with NULL": row(outboxOID, "1", "order", "NULL", "k", "NULL", "NULL"),
		"an unmapped column": row(outboxOID, "1", "order", long, "k", "T", "{}"), "a payload": row(outboxOID, "1", "order", "", "k", "T", long),
		"all": row(outboxOID, long, long, long, long, long, long), "no id": row(outboxOID, "NULL", "order", long, "k", "T", long),
		"bytea": row(byteaOID, "1", "order", "x", "k", "T", `\x`+strings.Repeat("00", 500)),
		"other": row(otherOID, "1", "order", "x", "k", "T", long), "unknown": row(999, long), "too few": row(outboxOID, long), "too many": row(outboxOID, "1", "2", "3", "4", "5", "6", long),
		"update":   pgoutput.AppendUpdate(nil, outboxOID, nil, []pgoutput.Value{pgoutput.Text(long)}),
		"origin":   pgoutput.AppendOrigin(nil, 1, long),
		"relation": relation(outboxOID, "outbox", jsonbOID),
		"prefix":   pgoutput.AppendMessage(nil, true, 1, "outbox"+long, []byte("{}")), "short prefix": pgoutput.AppendMessage(nil, true, 1, "outbo", []byte(long)),
		"no prefix": pgoutput.AppendMessage(nil, true, 1, "", []byte(long)), "not transactional": pgoutput.AppendMessage(nil, false, 1, "outbox", []byte(long)),
		"large, other":             pgoutput.AppendMessage(nil, true, 1, "other", []byte(strings.Repeat(long, 5))),
		"not transactional, other": pgoutput.AppendMessage(nil, false, 1, "other", []byte(long)),
		"payload first":            message(`{"payload":"` + long + `","id":"i","aggregatetype":"order","aggregateid":"k"}`),
		"nested payload":           message(`{"payload":{"a":["` + long + `"]},"id":"i","aggregatetype":"order","aggregateid":"k"}`),
		"a large stranger":         message(`{"x":"` + long + `","id":"i","aggregatetype":"order","aggregateid":"k","payload":1}`),
		"escapes":                  message(`{"payload":"` + strings.Repeat(`\ud83d\ude00\u00e4\n`, 50) + `","id":"` + strings.Repeat(`\"`, 99) + `","aggregatetype":"order","aggregateid":"k"}`),
		"large, then small":        message(`{"id":"` + long + `","id":1,"aggregatetype":"order","aggregateid":"k","payload":"` + long + `","payload":2}`),
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(20) {
				for _, maxRecord := range []int{10, 100, 1 << 20} {
					sameAs(t, m, maxRecord, seed)
					if len(m) > 30 {
						sameAs(t, m[:len(m)-1-int(seed)], maxRecord, seed)
						sameAs(t, append(bytes.Clone(m), 'x'), maxRecord, seed)
					}
				}
			}
		})
	}
}

func TestAbridgeKeepsCompleteIDs(t *testing.T) {
	id := strings.Repeat("i", 1000)
	for _, m := range [][]byte{row(outboxOID, id, "order", "", "NULL", "T", id), message(`{"payload":"` + id + `","id":"` + id + `"}`)} {
		d := decode.NewDecoder(decode.Config{
			Tables: []decode.Table{{Schema: "public", Name: "outbox", Columns: decode.DefaultColumns()}}, Messages: []decode.Messages{{Prefix: "outbox", Members: decode.DefaultColumns()}}, MaxRecord: 10, CompleteIDs: true,
		})
		feed(t, d, pgoutput.AppendBegin(nil, 0x2000, commitTime, 1), relation(outboxOID, "outbox", jsonbOID))
		_, err := d.Decode(abridged(d, m, 1))
		if contract, ok := errors.AsType[*decode.ContractError](err); !ok || contract.ID != id {
			t.Errorf("%.20q: %v with an id of %d bytes, want %d", m, err, len(contract.ID), len(id))
		}
	}
}

// FuzzAbridgedBody takes any bytes for the content of a logical message.
func FuzzAbridgedBody(f *testing.F) {
	for _, body := range bodies {
		f.Add([]byte(body), uint8(20), uint64(1))
	}
	for _, body := range []string{
		`{"id":-0,"aggregatetype":1e5,"aggregateid":0.5E-3,"payload":01}`, `{"payload":[1.],"id":tru}`, `{"payload":"\x"}`, "{\"payload\":\"\n\"}", `{"payload":"\u12g4"}`,
		`{,}`, `{"a":1,}`, `[1,]`, `{"a" 1}`, `{"a":}`, `12`, `1 2`, `"`, `tru`, `-`, `{"payload":{"id":"\ud800"},"id":"a"`, "\xe2\x82", "{\"id\":\"\xf0\x9f\x98\"}",
		strings.Repeat("[", 10_000) + strings.Repeat("]", 10_000), strings.Repeat("[", 10_001) + strings.Repeat("]", 10_001),
	} {
		f.Add([]byte(body), uint8(3), uint64(2))
	}
	f.Fuzz(func(t *testing.T, content []byte, maxRecord uint8, seed uint64) {
		sameAs(t, pgoutput.AppendMessage(nil, true, 1, "outbox", content), int(maxRecord), seed)
	})
}

// FuzzAbridge takes any bytes for a message.
func FuzzAbridge(f *testing.F) {
	for _, capture := range captures(f) {
		for _, m := range capture.messages {
			f.Add(m, uint8(20), uint64(1))
		}
	}
	f.Fuzz(func(t *testing.T, m []byte, maxRecord uint8, seed uint64) {
		if len(m) > 0 {
			sameAs(t, m, int(maxRecord), seed)
		}
	})
}

// What is kept of a message does not grow with it.
func TestAbridgedMessagesAreSmall(t *testing.T) {
	const size, part = 8 << 20, 64 << 10
	text := strings.Repeat("x", size)
	for name, m := range map[string][]byte{
		"prefix": pgoutput.AppendMessage(nil, true, 1, text, nil), "other prefix": pgoutput.AppendMessage(nil, true, 1, "x", []byte(text)),
		"payload": message(`{"payload":"` + text), "array": message(`{"payload":[` + strings.Repeat("1,", size/2)),
		"members": message(`{` + strings.Repeat(`"id":1,`, size/7)), "row": row(outboxOID, "1", "order", text), "other row": row(otherOID, text),
	} {
		d := limited(t, 1<<10)
		next := func() { d.Abridge(m[:part], len(m)); m = m[part:] }
		next()
		if got := testing.AllocsPerRun(100, next); got > 0 {
			t.Errorf("%s: %f allocations for each part", name, got)
		}
	}
}
