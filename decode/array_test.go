package decode_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pgoutput"
)

// arrayOf returns what array_send makes of a text[] with two dimensions.
func arrayOf(rows, width int, elements ...string) (b []byte) {
	for _, field := range []int{2, 0, textOID, rows, 1, width, 1} {
		b = binary.BigEndian.AppendUint32(b, uint32(field))
	}
	for _, element := range elements {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(element))), element...)
	}
	return b
}

// eventsOf decodes a message, whole or in parts of that size, and returns a line for each event and the index of the next change.
func eventsOf(t *testing.T, wal []byte, part int) (lines string) {
	t.Helper()
	cfg := decode.Config{Messages: []decode.Messages{{Prefix: "out*", Members: decode.DefaultColumns()}}, MaxRecord: 1 << 20}
	d := decode.NewDecoder(cfg)
	feed(t, d, pgoutput.AppendBegin(nil, 0x2000, commitTime, 7))
	rest := len(wal)
	if part > 0 {
		for b := range slices.Chunk(wal, part) {
			rest -= len(b)
			wal = d.Abridge(b, rest)
		}
	}
	for more := true; more; more = d.More() {
		c, err := d.Decode(wal)
		if e, ok := errors.AsType[*decode.ContractError](err); ok {
			lines += fmt.Sprintf("%d %.30s; ", e.Position.Index, e.Why())
		} else if err != nil {
			t.Fatal(err)
		} else if c.Kind == decode.Message {
			lines += fmt.Sprintf("%d %s %.9s; ", c.Event.Position.Index, c.Event.ID, c.Event.Payload)
		}
		if single := d.Single(wal); single != nil && err == nil {
			if ev, err := decode.NewDecoder(cfg).DecodeSaved(decode.Saved{WAL: single}); err != nil || !valuesOf(ev).equal(valuesOf(&c.Event)) {
				t.Errorf("alone, the event is %v: %v", ev, err)
			}
		}
	}
	open, _ := d.Transaction()
	return lines + fmt.Sprint(open.Next.Index)
}

func TestArrays(t *testing.T) {
	two := func(payload string) []byte {
		return arrayOf(2, 5, "a", "order", "k", "T", payload, "b", "order", "k", "T", "q")
	}
	large := strings.Repeat("x", decode.MaxBatch)
	for _, test := range []struct {
		prefix  string
		content []byte
		want    string
	}{
		{"outbox", two("p"), "0 a p; 1 b q; 2"},
		{"other", two("p"), "2"},
		{"outbox", two("\xff"), "0 the content is not valid UTF-8; 1 b q; 2"},
		{"outbox", append(two("p"), 0), "0 the array does not have the le; 2"},
		{"outbox", two("p")[:80], "0 the array does not have the le; 2"},
		{"outbox", arrayOf(1, 6, "a", "order", "k", "T", "p", "name"), "0 the array has 6 elements for a; 1"},
		{"outbox", arrayOf(1<<30, 5), "0 the content is not valid JSON; 1"},
		{"outbox", two(large), "0 the array has 4194389 bytes, a; 2"},
		{"outbox", arrayOf(1, 5, "a", "order", "k", "T", large), "0 a xxxxxxxxx; 1"},
	} {
		wal := pgoutput.AppendMessage(nil, true, 0x500, test.prefix, test.content)
		for _, part := range []int{0, 1 + len(wal)/200} {
			if got := eventsOf(t, wal, part); got != test.want {
				t.Errorf("in parts of %d: got %s, want %s", part, got, test.want)
			}
		}
	}
}

// FuzzArray checks that a message has the same events and positions, however it arrives.
func FuzzArray(f *testing.F) {
	f.Add(arrayOf(2, 5, "a", "order", "k", "T", "p", "b", "order", "k", "T", "q"), uint8(0))
	f.Add(arrayOf(1, 7, "a", "order", "k", "T", "p", "id", "b"), uint8(30))
	f.Fuzz(func(t *testing.T, content []byte, part uint8) {
		wal := message(string(content))
		if whole, parts := eventsOf(t, wal, 0), eventsOf(t, wal, int(part)+1); whole != parts {
			t.Errorf("whole: %s, in parts: %s", whole, parts)
		}
	})
}

func FuzzMatch(f *testing.F) {
	for _, pattern := range []string{"", "*", "ab", "a*", "*b", "ab*b", "a**b", "*a*a*", "a?"} {
		for _, name := range []string{"", "ab", "abb", "aba"} {
			f.Add(pattern, name)
		}
	}
	f.Fuzz(func(t *testing.T, pattern, name string) {
		parts := strings.Split(pattern, "*")
		for i := range parts {
			parts[i] = regexp.QuoteMeta(parts[i])
		}
		want, err := regexp.MatchString("(?s)^"+strings.Join(parts, ".*")+"$", name)
		if err == nil && utf8.ValidString(name) && decode.Match(pattern, name) != want {
			t.Errorf("%q matches %q: want %t", name, pattern, want)
		}
	})
}

func TestAMissingMemberOfAnArrayIsNoNULL(t *testing.T) {
	for _, role := range []int{decode.RoleAggregateID, decode.RolePayload} {
		members := decode.DefaultColumns()
		members[role] = decode.Column{Name: "other", Nullable: true}
		d := decode.NewDecoder(decode.Config{Messages: []decode.Messages{{Prefix: "outbox", Members: members}}})
		if _, err := d.DecodeSaved(decode.Saved{WAL: message(string(arrayOf(1, 5, "a", "order", "k", "T", "p")))}); !strings.Contains(fmt.Sprint(err), "other: is missing") {
			t.Error(err)
		}
	}
}
