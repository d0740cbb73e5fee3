package poll

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

func TestSessionThatDoesNotOpenReleasesTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, err := config.Parse("test.yaml", []byte(`{kafka: {brokers: ["127.0.0.1:9092"]}, databases: [{name: shop,
			dsn: "host=127.0.0.1 sslmode=disable", source: poll, outbox: [{table: outbox}]}]}`), nil)
		if err != nil {
			t.Fatal(err)
		}
		var releases atomic.Int64
		over := make(chan struct{})
		server := walsender.New(walsender.Config{OnQuery: func(_ string, statements []string) []walsender.Result {
			switch sql := strings.Join(statements, ";"); {
			case strings.Contains(sql, "pg_is_in_recovery()"):
				return []walsender.Result{walsender.Answer("7", 180000, "shop", false)}
			case strings.Contains(sql, "walferry:timeline"):
				return []walsender.Result{walsender.Answer("00000001")}
			case strings.Contains(sql, "with taken as"):
				return []walsender.Result{walsender.Answer(`{"version": 1}`)}
			case strings.Contains(sql, "'SystemID'"):
				<-over
			case strings.Contains(sql, "expires = clock_timestamp() where"):
				releases.Add(1)
			}
			return []walsender.Result{{}}
		}})
		defer server.Close()
		defer close(over)
		settings := database.Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Checkpoint: cfg.Checkpoint, DialPostgres: server.Dial}
		runner := NewRunner(downstream.New(database.DB{Settings: settings, PG: settings.Server(pg.NewProcess())}, &monitor.Monitor{}, nil))

		for i, want := range []time.Duration{time.Minute, 2 * time.Minute} {
			began := time.Now()
			_, err := runner.Run(t.Context())
			took := time.Since(began).Truncate(10 * time.Second)
			if !errors.Is(err, downstream.ErrSlowOpening) || !strings.Contains(err.Error(), "look up table") || took != want {
				t.Errorf("session %d: got %v after %s, want the step that hangs after %s", i+1, err, took, want)
			}
			if got := releases.Load(); got != int64(i+1) {
				t.Errorf("session %d: the lease was released %d times", i+1, got)
			}
		}
		<-time.After(time.Minute) // pgconn closes interrupted connections in the background
	})
}
