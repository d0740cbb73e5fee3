package formats

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The stand-in has the subject in a context, wants two headers, and is busy at the first request.
func TestManagedSchemaRegistry(t *testing.T) {
	const pause = 2 * time.Second
	ca, registry := certs.NewAuthority("ca"), srfake.NewRegistry()
	registry.SeedSchema(":.shop:ctx-value", 1, 8, sr.Schema{Schema: `"int"`})
	var busyUntil atomic.Pointer[time.Time]
	url := world.ServeHTTPS(t, ca, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Target-Sr-Cluster") != "lsrc-1" || r.Header.Get("X-Key") != world.SecretPassword:
			w.WriteHeader(http.StatusUnauthorized)
		case busyUntil.CompareAndSwap(nil, new(time.Now().Add(pause))):
			w.Header().Set("Retry-After", fmt.Sprint(pause.Seconds()))
			w.WriteHeader(http.StatusTooManyRequests)
		case time.Now().Before(*busyUntil.Load()):
			t.Errorf("the request for %s came before the time of Retry-After", r.URL.Path)
			fallthrough
		default:
			registry.Handler().ServeHTTP(w, r)
		}
	}))
	w := formatWorld(t, fmt.Sprintf("url: %q, ca_file: %q, headers: {target-sr-cluster: lsrc-1}, header_files: {X-Key: %q}",
		url+"/contexts/.shop", ca.File(t), certs.SecretFile(t, world.SecretPassword)), map[string]formatted{
		"a": {"bytea", "schema: {type: avro, framed: true, subject: ctx-value}, on_poison: dead_letter"},
		"b": {"bytea", "schema: {type: avro, framed: true, subject: ':.shop:ctx-value'}, on_poison: dead_letter"},
	})
	w.Cfg.Kafka.DeadLetterTopic = w.Prefix + ".dead"
	w.Exec(`INSERT INTO a (payload) VALUES ('\x0000000008c601'); INSERT INTO b (payload) VALUES ('\x0000000008c601')`)
	w.DrainAll()
	got := map[string]string{}
	for _, r := range w.Records() {
		got[strings.TrimPrefix(r.Topic, w.Prefix)] += fmt.Sprintf("%x", r.Value)
	}
	if want := "map[.a:0000000008c601 .b:0000000008c601]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
	if _, all := w.Commands().Doctor(0); strings.Count(all, "ok schemas") != 2 || strings.Contains(all, world.SecretPassword) {
		t.Errorf("doctor says:\n%s", all)
	}
}
