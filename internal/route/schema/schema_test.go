package schema

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

func registry(tb testing.TB) (*srfake.Registry, func() (*sr.Client, error)) {
	tb.Helper()
	r := srfake.New()
	tb.Cleanup(r.Close)
	r.SeedSchema("t-value", 1, 0x11, sr.Schema{Schema: `"int"`})
	r.SeedSchema("t-value", 2, 0x12, sr.Schema{Schema: `"long"`})
	r.SeedSchema("shop.Paid", 1, 0x21, sr.Schema{Schema: `"string"`})
	r.SeedSchema("p", 1, 0x31, sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; package shop; message Paid {}`})
	r.SeedSchema("p", 2, 0x32, sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; package shop;
		enum E { A = 0; } extend google.protobuf.FieldOptions { int32 x = 5000; } // message Not {}
		message Placed {} message Paid { message Line {} map<string, string> m = 1; message Late {} }`})
	return r, func() (*sr.Client, error) { return sr.NewClient(sr.URLs(r.URL())) }
}

// row returns an event with a payload in hex. An empty version is NULL.
func row(eventType, version, payload string) *decode.Event {
	ev := &decode.Event{Type: []byte(eventType)}
	ev.Payload, _ = hex.DecodeString(payload)
	ev.Layout = decode.NewLayout(decode.Table{Name: "outbox", Columns: decode.DefaultColumns()}, ev)
	ev.Layout.Types[decode.RolePayload].OID = decode.ByteaOID
	if version != "" {
		ev.Layout.Set(roleVersion, []byte(version))
	}
	return ev
}

// expect compares the value in hex, or the class and text of the error, with a pattern.
func expect(t *testing.T, step route.Step, ev *decode.Event, want string) {
	t.Helper()
	m := &route.Message{Topic: "t", Value: ev.Payload}
	err := step(t.Context(), m, ev)
	got := hex.EncodeToString(m.Value)
	if e, ok := errors.AsType[*route.PoisonError](err); ok {
		got = fmt.Sprint(e.Kind, ": ", e.Reason)
	} else if e, ok := errors.AsType[*Error](err); ok {
		got = "halt: " + e.Reason
	} else if err != nil {
		got = err.Error()
	}
	if !decode.Match(want, got) || strings.Contains(got, "s3cret") {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFrames(t *testing.T) {
	_, connect := registry(t)
	step := func(c Config) route.Step {
		c.Connect, c.Subject = connect, cmp.Or(c.Subject, "{topic}-value")
		return c.Step()
	}
	protobuf := func(message string) route.Step { return step(Config{Protobuf: true, Subject: "p", Message: message}) }
	avro, byType, messageByType := step(Config{Version: 1}), step(Config{Subject: "shop.{type}", Version: 1}), protobuf("{type}")
	framed, framedProtobuf := step(Config{Framed: true}), step(Config{Framed: true, Protobuf: true, Subject: "p"})
	text, tombstone := row("", "", "31"), row("", "", "")
	text.Layout.Types[decode.RolePayload].OID, tombstone.Payload = decode.TextOID, nil
	for _, test := range []struct {
		name string
		step route.Step
		ev   *decode.Event
		want string
	}{
		{"the configured version, not the latest", avro, row("", "", "aa"), "0000000011aa"},
		{"the event's version", avro, row("", "2", "aa"), "0000000012aa"},
		{"a payload that looks like a frame", avro, row("", "1", "0000000011"), "00000000110000000011"},
		{"a tombstone", avro, tombstone, ""},
		{"no bytea", avro, text, "halt: *not a bytea"},
		{"an unknown version", avro, row("", "3", "aa"), "format: *the event's version"},
		{"the number for the latest version", avro, row("", "-1", "aa"), "format: *positive*"},
		{"no version", step(Config{}), row("", "", "aa"), "format: *NULL*"},
		{"an unknown configured version", step(Config{Version: 3}), row("", "", "aa"), "halt: *no version 3"},
		{"no subject", step(Config{Subject: "{topic}"}), row("", "1", "aa"), `halt: *no subject "t"`},
		{"another type of schema", step(Config{Subject: "p"}), row("", "1", "aa"), "halt: *PROTOBUF"},
		{"a subject for each type", byType, row("Paid", "", "aa"), "0000000021aa"},
		{"a type without a subject", byType, row("s3cret", "", "aa"), "format: *no subject*"},
		{"no type has a subject", step(Config{Subject: "x.{type}"}), row("s3cret", "1", "aa"), "halt: *no subject*"},
		{"a type that is a path", step(Config{Subject: "{type}"}), row("..", "1", "aa"), "format: *cannot name*"},
		{"the only message, without bytes", protobuf(""), row("", "1", ""), "000000003100"},
		{"one of two messages", protobuf(""), row("", "2", "aa"), "halt: *2 messages"},
		{"the first message", messageByType, row("Paid", "1", "aa"), "000000003100aa"},
		{"a message that has moved", messageByType, row("Paid", "2", "aa"), "00000000320202aa"},
		{"a nested message", messageByType, row("shop.Paid.Line", "2", "aa"), "0000000032040200aa"},
		{"a message after a map", protobuf("Paid.Late"), row("", "2", "aa"), "halt: *ambiguous"},
		{"a type that names it", messageByType, row("Paid.Late", "2", "aa"), "format: *ambiguous"},
		{"a type that names a Protobuf subject", step(Config{Subject: "{type}", Version: 1}), row("p", "", "aa"), "format: *PROTOBUF"},
		{"each type does", step(Config{Protobuf: true, Subject: "shop.{type}", Version: 1}), row("Paid", "", "aa"), "halt: *AVRO"},
		{"a type without a message", messageByType, row("s3cret", "2", "aa"), "format: *no message*"},
		{"an unknown configured message", protobuf("Not"), row("", "2", "aa"), "halt: *no message Not"},
		{"framed", framed, row("", "", "0000000012aa"), "0000000012aa"},
		{"framed for another subject", framed, row("", "", "0000000021aa"), "format: *not one of subject*"},
		{"framed with an unknown ID", framed, row("", "", "0000000099aa"), "format: *not one of subject*"},
		{"framed with a negative ID", framed, row("", "", "00ffffffffaa"), "format: *not one of subject*"},
		{"not framed", framed, row("", "", "00aa"), "format: *does not begin*"},
		{"framed Protobuf", framedProtobuf, row("", "", "00000000320202aa"), "00000000320202aa"},
		{"a billion indexes", framedProtobuf, row("", "", "0000000032feffffff07"), "format: *does not begin*"},
	} {
		t.Run(test.name, func(t *testing.T) { expect(t, test.step, test.ev, test.want) })
	}
}

// Whichever request fails, and however, the event is not blamed.
func TestFailuresOfTheRegistryAreNoPoison(t *testing.T) {
	const retry = "the schema registry is unavailable: *"
	r, connect := registry(t)
	step := Config{Subject: "shop.{type}", Framed: true, Connect: connect}.Step()
	for path, eventType := range map[string]string{"Paid/versions": "Paid", "33/versions": "Paid", "versions/1": "Paid", "/subjects": "s3cret"} {
		for status, want := range map[int]string{200: retry, 429: retry, 503: retry, 401: "halt: *denies*", 403: "halt: *denies*", 404: "halt: *404*"} {
			r.ClearInterceptors()
			r.Intercept(func(w http.ResponseWriter, request *http.Request) bool {
				fails := strings.HasSuffix(request.URL.Path, path)
				if fails {
					http.Error(w, "<html>s3cret", status)
				}
				return fails
			})
			expect(t, step, row(eventType, "", "0000000021"), want)
		}
	}
	r.Close()
	expect(t, step, row("s3cret", "", "0000000021"), retry)
}

func TestAForbiddenSubjectIsPoisonOnlyIfAnotherWorks(t *testing.T) {
	for forbidden, want := range map[string]string{"/subjects/s3cret": "format: *denies*", "/subjects/": "halt: *denies*"} {
		r, connect := registry(t)
		r.SeedSchema("s3cret", 1, 0x51, sr.Schema{Schema: `"null"`})
		c := Config{Subject: "{type}", Version: 1, Connect: connect}
		used := c.Step()
		expect(t, used, row("shop.Paid", "", "aa"), "0000000021aa")
		r.Intercept(func(w http.ResponseWriter, request *http.Request) bool {
			fails := strings.HasPrefix(request.URL.Path, forbidden)
			if fails {
				w.WriteHeader(http.StatusForbidden)
			}
			return fails
		})
		expect(t, used, row("s3cret", "", "aa"), want)
		expect(t, c.Step(), row("s3cret", "", "aa"), want)
	}
}

func TestCache(t *testing.T) {
	r, connect := registry(t)
	step, ev := Config{Subject: "t-value", Connect: connect}.Step(), row("", "3", "aa")
	expect(t, step, ev, "format: *")
	r.SeedSchema("t-value", 3, 0x13, sr.Schema{Schema: `"double"`})
	expect(t, step, ev, "0000000013aa")
	r.Close()
	expect(t, step, ev, "0000000013aa")
	m := &route.Message{Topic: "another topic with the same subject"}
	if n := testing.AllocsPerRun(100, func() { m.Value = ev.Payload; _ = step(t.Context(), m, ev) }); n > 0 {
		t.Errorf("%v allocations for an event", n)
	}

	f := &framer{usesTopic: true, frames: map[string][]byte{}}
	for i := range maxCached + 10 {
		_, _ = f.frame(t.Context(), query{topic: strconv.Itoa(i)})
	}
	if len(f.frames) != maxCached {
		t.Errorf("%d frames are cached, want %d", len(f.frames), maxCached)
	}
}

func TestASoftlyDeletedVersionIsUsed(t *testing.T) {
	_, connect := registry(t)
	client, _ := connect()
	if err := client.DeleteSchema(t.Context(), "t-value", 1, sr.SoftDelete); err != nil {
		t.Fatal(err)
	}
	expect(t, Config{Subject: "t-value", Connect: connect}.Step(), row("", "1", "aa"), "0000000011aa")
}

func TestCheck(t *testing.T) {
	_, connect := registry(t)
	for want, c := range map[string]Config{
		"[t-value] <nil>":   {Subject: "{topic}-value"},
		"[shop.Paid] <nil>": {Subject: "shop.{type}"},
		"[p] <nil>":         {Subject: "p", Protobuf: true, Framed: true},
		"*2 messages":       {Subject: "p", Protobuf: true},
		"*PROTOBUF":         {Subject: "p"},
		"*no version 3":     {Subject: "t-value", Version: 3},
		"*no subject*":      {Subject: "{topic}-key"},
	} {
		c.Connect = connect
		if got := fmt.Sprint(c.Check(t.Context(), "t*")); !decode.Match(want, got) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
