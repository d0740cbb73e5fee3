package natsbroker

import (
	"fmt"
	"net/textproto"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/walferry/walferry/internal/route"
)

// FuzzHeaders checks that any message comes back from its headers, by way of the client's parser.
func FuzzHeaders(f *testing.F) {
	for _, name := range []string{"type", "", "a b", "ä", "%41", "nats-x", "Status", headerKey, headerEncoded, "ce_x", "ce-x", "ce_specversion", "ce_datacontenttype", "content-type"} {
		for i, value := range []string{"", "plain text", " x", "%", "%41", "a\r\nb", "\x00\xff"} {
			f.Add(name, value, "ce_specversion", "1.0", value, uint8(i))
			f.Add(name, "first", name, value, "key", uint8(i+8))
		}
	}
	f.Fuzz(func(t *testing.T, name, value, name2, value2, key string, flags uint8) {
		cloudEvents := flags&1 != 0
		m := route.Message{Key: []byte(key), Value: []byte{}, Headers: []route.Header{{Key: name, Value: []byte(value)}, {Key: name2, Value: []byte(value2)}}}
		if flags&2 != 0 {
			m.Headers[0].Value, m.Value = nil, nil
		}
		if flags&4 != 0 {
			m.Key = nil
		}
		fields, sent := new(encoder).encode(nil, &m, []byte("id"), cloudEvents), nats.NewMsg("")
		block := "NATS/1.0\r\n"
		for i, f := range fields {
			if strings.ContainsAny(f.value, "\r\n") || textproto.TrimString(f.value) != f.value || i > 0 && strings.HasPrefix(strings.ToLower(f.name), "nats-") {
				t.Fatalf("the client would alter, or the server would obey %q", f)
			}
			sent.Header.Add(f.name, f.value)
			block += f.name + ": " + f.value + "\r\n"
		}
		if got := sizeOf(fields); got != sent.Size() {
			t.Fatalf("%q has %d bytes, and %d for the client", fields, got, sent.Size())
		}
		header, err := nats.DecodeHeadersMsg([]byte(block + "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		var back route.Message
		decodeMessage(&back, &Message{Header: header}, cloudEvents)
		if show(back) != show(m) {
			t.Errorf("got %s from %q, want %s", show(back), fields, show(m))
		}
	})
}

func show(m route.Message) string {
	slices.SortStableFunc(m.Headers, func(a, b route.Header) int { return strings.Compare(a.Key, b.Key) })
	return fmt.Sprintf("%#v %#v %#v", m.Key, m.Value, m.Headers)
}
