package schema

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/decode"
)

func TestContexts(t *testing.T) {
	r, _ := registry(t)
	r.SeedSchema(":.shop:t-value", 1, 0x41, sr.Schema{Schema: `"float"`})
	r.SeedSchema(":.shop:only.Paid", 1, 0x42, sr.Schema{Schema: `"bytes"`})
	for _, test := range []struct {
		path, context string
		inShop        bool
	}{
		{"", ":.shop:", true},
		{"/contexts/.shop", "", true},
		{"/contexts/shop/", "", true},
		{"/contexts/:.shop:", "", true},
		{"/contexts/.other", ":.shop:", true},
		{"", "", false},
		{"", ":.:", false},
		{"/contexts/.shop", ":.:", false},
	} {
		t.Run(test.path+" "+test.context, func(t *testing.T) {
			config := func(subject string, framed bool) Config {
				connect := func() (*sr.Client, error) { return sr.NewClient(sr.URLs(r.URL() + test.path)) }
				return Config{Subject: test.context + subject, Framed: framed, Connect: connect}
			}
			own, foreign, noType, types := "0000000011aa", "0000000041aa", "halt: *no subject*", "*no subject*"
			if test.inShop {
				own, foreign, noType, types = foreign, own, "format: *no subject*", "["+test.context+"only.Paid] <nil>"
			}
			expect(t, config("{topic}-value", false).Step(), row("", "1", "aa"), own)
			expect(t, config("{topic}-value", true).Step(), row("", "", own), own)
			expect(t, config("{topic}-value", true).Step(), row("", "", foreign), "format: *not one of subject*")
			expect(t, config("only.{type}", false).Step(), row("s3cret", "1", "aa"), noType)
			expect(t, config("{type}.Paid", false).Step(), row("s3cret", "1", "aa"), "format: *no subject*")
			protobuf := config("t-value", false)
			protobuf.Protobuf = true
			for want, c := range map[string]Config{
				"[" + test.context + "t-value] <nil>": config("{topic}-value", true), types: config("only.{type}", false), "*type AVRO": protobuf,
			} {
				if got := fmt.Sprint(c.Check(t.Context(), "*")); !decode.Match(want, got) {
					t.Errorf("Check of %s: got %q, want %q", c.Subject, got, want)
				}
			}
		})
	}
}
