//go:build speed

package volume

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var kcat = flag.String("kcat", "", "the path of kcat, to compare tail with it too")

// history is a deployment that has published its rows, and has retained their WAL.
type history struct {
	shop
	shape
	pg    *servers.PG
	first string // an LSN before the rows
}

func newHistory(t *testing.T, of shape) history {
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"autovacuum": "off"}})
	on := site.On(t, pg)
	s := shop{&site.Deployment{Site: on, Source: site.WAL, Broker: brokers.Kafka(on)}}
	s.Exec(shopTable + plainStorage)
	s.SetUp(site.Keys{Database: "audit: true, retain: {max_bytes: 10GiB}", Table: "order_column: walferry_order, headers: {eventType: type}"})
	bridge := s.Run()
	bridge.AwaitState("streaming")
	h := history{s, of, pg, s.Query("SELECT pg_current_wal_lsn()")}
	s.fillWith(of)
	s.awaitEvents(bridge, of.rows)
	s.CaughtUp()
	return h
}

// discarding runs a program without keeping its output, and returns its CPU time for an event.
func (h history) discarding(program string, args ...string) float64 {
	nowhere, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	h.Check(err)
	defer func() { h.Check(nowhere.Close()) }()
	cmd := exec.CommandContext(h.T.Context(), program, args...)
	cmd.Env = append(os.Environ(), "WALFERRY_CONFIG="+h.Path, "SITE_ADMIN=127.0.0.1:0")
	cmd.Stdout = nowhere
	return microseconds(site.Launch(h.T, cmd, new(site.Transcript))) / float64(h.rows)
}

func ownCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // the arguments are valid
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// bareClient returns the CPU time for an event of a client that prints keys and values unchecked.
func (h history) bareClient() float64 {
	before := ownCPU()
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(h.T)...), kgo.ConsumeTopics(h.Topic()))
	h.Check(err)
	defer client.Close()
	w := bufio.NewWriterSize(io.Discard, 64<<10)
	for read := 0; read < h.rows; {
		fetched := client.PollFetches(h.T.Context())
		h.Check(fetched.Err())
		read += fetched.NumRecords()
		fetched.EachRecord(func(r *kgo.Record) {
			_, _ = fmt.Fprintf(w, "%s/%d@%d %s %s\n", r.Topic, r.Partition, r.Offset, r.Key, r.Value)
		})
	}
	return float64((ownCPU() - before).Microseconds()) / float64(h.rows)
}

func TestCostOfTail(t *testing.T) {
	today, release := site.Binary(t), site.Release(t, previous)
	for _, of := range []shape{smallOrder.times(3), largeOrder} {
		t.Run(of.name, func(t *testing.T) {
			h := newHistory(t, of)
			samples := site.Samples{}
			for range *pairs {
				limits := map[string]float64{"a bare client": h.bareClient()}
				if *kcat != "" {
					read := []string{"-C", "-b", site.Kafka(t)[0], "-t", h.Topic(), "-c", fmt.Sprint(h.rows)}
					limits["kcat"] = h.discarding(*kcat, append(read, "-f", `%T %t/%p@%o %h %k %s\n`)...)
					limits["kcat -J"] = h.discarding(*kcat, append(read, "-J")...)
				}
				for name, limit := range limits {
					samples.Add(name+", µs an event", limit)
				}
				for _, command := range []string{"tail", "tail --json"} {
					args := strings.Fields(fmt.Sprint(command, " --since 1h --count ", h.rows))
					now := h.discarding(today, args...)
					samples.Add(command+", µs an event", now)
					samples.Add(command+" × "+previous, now/h.discarding(release, args...))
					for name, limit := range limits {
						samples.Add(command+" × "+name, now/limit)
					}
				}
			}
			samples.Log(t)
		})
	}
}

// TestCostOfCommands measures the CPU time of walferry and Postgres together. Each limit is the
// least work that gives the command its input.
func TestCostOfCommands(t *testing.T) {
	today := site.Binary(t)
	h := newHistory(t, smallOrder.times(3))
	withPostgres := func(work func() float64) (own, both float64) {
		before := servers.CPUTime(h.pg.PID())
		own = work()
		<-time.After(200 * time.Millisecond) // the time of a process is missing while it ends
		return own, own + float64((servers.CPUTime(h.pg.PID())-before).Microseconds())/float64(h.rows)
	}
	conn := h.Connect()
	inSQL := func(sql string) func() float64 {
		return func() float64 {
			_, err := conn.Exec(t.Context(), sql)
			h.Check(err)
			return 0
		}
	}
	h.Exec("VACUUM ANALYZE outbox")
	scan := inSQL("SET max_parallel_workers_per_gather = 0; SELECT sum(hashtextextended(concat(id, aggregateid, payload), 0)) FROM outbox")
	decoding := inSQL(fmt.Sprintf(`SELECT count(*) FROM pg_logical_slot_peek_binary_changes('%s_retain', NULL, NULL,
		'proto_version', '1', 'publication_names', 'p')`, h.Name))
	last := h.Query("SELECT id FROM outbox ORDER BY id DESC LIMIT 1")
	samples := site.Samples{}
	for range *pairs {
		for _, c := range []struct {
			name, line string
			limit      func() float64
		}{
			{"audit × a hash of each row", "audit", scan},
			{"prune --dry-run × a hash of each row", "prune --keep 1s --dry-run", scan},
			{"find ID × a bare client", "find " + last, h.bareClient},
			{"find ID --all × a bare client", "find --all " + last, h.bareClient},
			{"find --key × a bare client", "find --key 42 --all --topic " + h.Topic(), h.bareClient},
			{"replay × decoding by SQL", "replay --from-lsn " + h.first, decoding},
			{"replay --to stdout × decoding by SQL", "replay --to stdout --from-lsn " + h.first, decoding},
		} {
			_, limit := withPostgres(c.limit)
			own, both := withPostgres(func() float64 { return h.discarding(today, strings.Fields(c.line)...) })
			samples.Add(c.name, both/limit)
			samples.Add(c.name+", walferry's µs a row", own)
			samples.Add(c.name+", Postgres' µs a row", both-own)
		}
	}
	samples.Log(t)
}
