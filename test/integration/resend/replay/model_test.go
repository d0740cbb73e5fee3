package replay

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

var seeds = flag.Uint64("seeds", 4, "the number of histories of TestReplaysAgreeWithAModel")

// modelEvent is a committed event. Its key is the first letter of its text.
type modelEvent struct {
	text, id, topic string
	transaction     int
	ancient         bool // it is older than the deployment, and dated so
	backdated       bool
	undated         bool
	updated         bool
	deleted         bool
	attached        bool // its row came with a partition, and a repair has published it
}

// boundary is the moment before the transaction with its index.
type boundary struct{ lsn, time string }

type model struct {
	*site.Deployment
	random     *rand.Rand
	events     []*modelEvent
	boundaries []boundary
}

// Each replay has the committed events of its range and selection, or has announced its kind of difference before it published.
func TestReplaysAgreeWithAModel(t *testing.T) {
	t.Parallel()
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			m := &model{Deployment: toFile(t, site.WAL, []string{"off", "on"}[seed%2]), random: rand.New(rand.NewPCG(seed, 0))}
			m.Exec("CREATE TABLE outbox (id uuid NOT NULL, " + eventColumns + ") PARTITION BY LIST (type)")
			m.Exec("CREATE TABLE placed PARTITION OF outbox FOR VALUES IN ('placed')")
			m.commit("placed")
			m.Use(retaining)
			m.Do(0, "init --backfill")
			ageTheIndex(m.Deployment)
			for round := range 3 {
				for range 5 {
					m.commit("placed")
				}
				if round > 0 {
					m.changeRows()
				}
				if round == 2 && seed%4 >= 2 {
					m.Exec("CREATE TABLE attached (LIKE outbox)")
					m.commit("attached")
					m.Exec("ALTER TABLE outbox ATTACH PARTITION attached FOR VALUES IN ('attached')")
					drain(m.Deployment)
					m.Do(0, "repair --yes")
				} else if round == 2 {
					m.Exec("ALTER TABLE outbox ALTER payload TYPE jsonb")
				}
				drain(m.Deployment)
				for i := range 12 {
					m.compare(i%2 == 0, i < 4)
				}
			}
		})
	}
}

// commit writes a transaction into a partition, and rolls back another.
func (m *model) commit(partition string) {
	number := len(m.boundaries)
	time.Sleep(2 * time.Millisecond) // the resolution of a UUIDv7
	m.boundaries = append(m.boundaries, boundary{m.Query("SELECT pg_current_wal_insert_lsn()"), now()})
	sql := ""
	for range 1 + m.random.IntN(4) {
		e := &modelEvent{
			text: fmt.Sprintf("%c%d", 'a'+m.random.IntN(3), len(m.events)), topic: []string{"order", "payment"}[m.random.IntN(2)],
			transaction: number, ancient: number == 0, attached: partition == "attached",
		}
		id := "uuidv7()"
		switch kind := m.random.IntN(10); {
		case e.ancient || kind == 0:
			e.backdated = true
			id = "uuidv7('-6 days')"
		case kind == 1:
			e.undated = true
			id = "gen_random_uuid()"
		}
		e.id = m.Query("SELECT " + id)
		sql += fmt.Sprintf(`INSERT INTO %s VALUES ('%s', '%s', '%.1s', '%[1]s', '"%[4]s"');`, partition, e.id, e.topic, e.text)
		m.events = append(m.events, e)
	}
	m.Exec("BEGIN;" + sql + "ROLLBACK")
	m.Exec(sql)
}

func (m *model) changeRows() {
	for _, e := range m.events {
		switch kind := m.random.IntN(8); {
		case e.ancient:
		case kind == 0:
			e.deleted = true
			m.Exec("DELETE FROM outbox WHERE id = $1", e.id)
		case kind == 1:
			e.updated = true
			m.Exec("UPDATE outbox SET aggregateid = aggregateid WHERE id = $1", e.id)
		}
	}
}

// selection returns random flags that select an event, and what they mean.
func (m *model) selection(like *modelEvent) (flags string, selects func(*modelEvent) bool) {
	switch m.random.IntN(6) {
	case 0:
		return " --key " + like.text[:1], func(e *modelEvent) bool { return e.text[0] == like.text[0] }
	case 1:
		return " --topic *." + like.topic, func(e *modelEvent) bool { return e.topic == like.topic }
	case 2:
		return " --id " + like.id, func(e *modelEvent) bool { return e == like }
	}
	return "", func(*modelEvent) bool { return true }
}

// compare runs a random replay of the transactions from first to before end.
func (m *model) compare(fromTable, interrupt bool) {
	first := 1 + m.random.IntN(len(m.boundaries)-1)
	end := first + 1 + m.random.IntN(len(m.boundaries)-first)
	inRange := func(e *modelEvent) bool { return first <= e.transaction && e.transaction < end }
	byLSN := m.random.IntN(2) == 0
	line := "replay --since " + m.boundaries[first].time
	if byLSN {
		line = "replay --from-lsn " + m.boundaries[first].lsn
	}
	switch {
	case end == len(m.boundaries):
	case byLSN && !fromTable:
		line += " --to-lsn " + m.boundaries[end].lsn
	default:
		line += " --until " + m.boundaries[end].time
	}
	if fromTable {
		line += " --from-table"
	}
	flags, selects := m.selection(m.events[slices.IndexFunc(m.events, inRange)])
	line += flags
	got, said := m.replay(line, interrupt)

	var inOrder []string
	for _, e := range m.events {
		wanted := inRange(e) && selects(e)
		sent := slices.Contains(got, e.text)
		if sent {
			inOrder = append(inOrder, e.text)
		}
		announced := false
		switch {
		case sent == wanted:
			continue
		case !fromTable:
			announced = !sent && e.attached && strings.Contains(said, "may lack rows")
		case !sent:
			announced = e.mayBeMissing(said)
		case selects(e) && e.transaction >= end:
			announced = strings.Contains(said, "committed by the end")
		case selects(e) && !e.ancient:
			announced = regexp.MustCompile(`dated before the start|before the start may be extra`).MatchString(said) && !strings.Contains(said, "is exact")
		}
		if !announced {
			m.T.Errorf("%s: %+v: got sent = %t, want %t, after:\n%s", line, *e, sent, wanted, said)
		}
	}
	if len(got) != len(inOrder) || (!fromTable && !slices.Equal(got, inOrder)) {
		m.T.Errorf("%s: got %s, want %s", line, got, inOrder)
	}
	repaired := m.events[len(m.events)-1].attached
	ordinary := byLSN && !fromTable && !repaired
	if ordinary && strings.Contains(said, "warning") {
		m.T.Errorf("%s: got a warning:\n%s", line, said)
	}
}

// mayBeMissing reports whether a replay of rows has said that it may lack an event like e.
func (e *modelEvent) mayBeMissing(said string) bool {
	asDeleted := e.deleted && strings.Contains(said, "Deleted rows")
	asBackdated := e.backdated && strings.Contains(said, "Backdated rows")
	asUpdated := e.updated && e.undated && strings.Contains(said, "updated rows may be missing")
	return asDeleted || asBackdated || asUpdated
}

// replay returns the texts that a replay has published, and what it has said beforehand. With interrupt, it is killed after its first event.
func (m *model) replay(line string, interrupt bool) (texts []string, said string) {
	before := len(m.Broker.Messages())
	if interrupt {
		slow := m.Start(strings.Fields(line + " --rate 0.0001")...)
		site.Await(m.T, "the first event", func() error {
			if !slow.Ended() && len(m.Broker.Messages()) == before {
				return errors.New("nothing is published")
			}
			return nil
		})
		slow.Signal(syscall.SIGKILL)
		slow.Wait()
		said = slow.Stdout()
		if id := regexp.MustCompile(`"id": ?"(\w+)"`).FindStringSubmatch(m.Do(0, "replay window --json")); id != nil {
			line = "replay --rate 0 --resume " + id[1]
		}
	}
	p := m.Start(strings.Fields(line)...)
	if p.Wait() != 0 && !regexp.MustCompile(`matches the selection|no selected event`).MatchString(p.Stderr()) {
		m.T.Fatalf("%s: %s", line, p.Output())
	}
	for _, message := range m.Broker.Messages()[before:] {
		texts = append(texts, message.Text())
	}
	if !interrupt {
		said = p.Stdout()
	} else if len(texts) > 1 && texts[0] == texts[1] { // the event from before the interruption may be repeated
		texts = texts[1:]
	}
	said, _, _ = strings.Cut(said, ": replayed ")
	return texts, said
}
