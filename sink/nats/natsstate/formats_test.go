package natsstate

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

const storedLetter = `{"position":"7000/1/0/1000/2","xid":9,"committed":"2023-11-14T22:13:20Z","kind":"too_large","source":"cHVibGljLm91dGJveA==",` +
	`"id":"/w==","reason":"Ymln","key_sha256":"ab","columns":["id"],"types":[{"oid":25,"mod":-1}]}` + "\nI\n\x00"

func TestStoredBytes(t *testing.T) {
	l := &state.Letter{
		Position: event.Position{SystemID: "7000", Timeline: 1, CommitLSN: 0x1000, Index: 2}, XID: 9, Committed: time.Unix(1_700_000_000, 0).UTC(),
		Kind: "too_large", Where: "public.outbox", ID: "\xff", Reason: "big", KeyHash: "ab",
		Columns: []string{"id"}, Types: []decode.Type{{OID: 25, Modifier: -1}}, WAL: []byte("I\n\x00"),
	}
	if got, err := encodeLetter(l); err != nil || string(got) != storedLetter {
		t.Errorf("got %q and %v, want %q", got, err, storedLetter)
	}
	if got := decodeLetter([]byte(storedLetter)); !reflect.DeepEqual(got, l) {
		t.Errorf("got %+v, want %+v", got, l)
	}
	s := Store{natsbroker.Broker{Database: "shop/slot", NATS: config.NATS{CheckpointBucket: "b", DeadLetterStream: "d"}}}
	for got, want := range map[string]string{
		s.subject("values", token("shop/slot/t/12:00Z.x")):   "$KV.b.v1.shop/slot.values.shop/slot/t/12=3A00Z=2Ex",
		Letters{Store: s}.subject("log.letter." + nameOf(l)): "__walferry.d.v1.shop/slot.log.letter.ea579ad57fbb412da28ef9f82e69e4de",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestOldServersAreRefused(t *testing.T) {
	for version, refused := range map[string]bool{"2.9.10": true, "2.10.27": true, "2.11.0": false, "2.15.3-RC.1": false, "3.0.0": false} {
		if err := checkVersion(version); (err != nil) != refused {
			t.Errorf("%s: got %v", version, err)
		}
	}
}

func FuzzStored(f *testing.F) {
	f.Add(storedLetter)
	f.Add("a.b=4=41 \xff>")
	valid := regexp.MustCompile(`^[-/_=a-zA-Z0-9]*$`)
	f.Fuzz(func(t *testing.T, text string) {
		if key := token(text); !valid.MatchString(key) || lastToken("a."+key) != text {
			t.Errorf("%q gives the key %s, and that %q", text, key, lastToken(key))
		}
		if key, wal := lastToken(text), decodeLetter([]byte(text)).WAL; len(key) > len(text) || !strings.HasSuffix(text, string(wal)) {
			t.Errorf("%q gives the key %q and the WAL %q", text, key, wal)
		}
	})
}
