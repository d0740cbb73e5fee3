package mirror

import (
	"crypto/rand"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/site"
)

// copyTopic creates a topic in the new cluster, with the committed records that the old one has now. Unlike
// MirrorMaker, it lets a test choose how far each topic is mirrored.
func (s *shop) copyTopic(topic string, partitions int32, policy string) {
	client := s.client(s.new)
	site.Await(s.T, "topic "+topic, func() error { // a deletion may be in progress
		_, err := kadm.NewClient(client).CreateTopic(s.T.Context(), partitions, 1, map[string]*string{"cleanup.policy": &policy}, topic)
		return err
	})
	var copies []*kgo.Record
	for _, r := range s.records(s.old, topic) {
		copies = append(copies, &kgo.Record{Topic: topic, Partition: r.Partition, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp})
	}
	s.Check(client.ProduceSync(s.T.Context(), copies...).FirstErr())
}

func (s *shop) copyEvents()      { s.copyTopic(s.events(), 3, "delete") }
func (s *shop) copyCheckpoints() { s.copyTopic(s.checkpoints(), 1, "compact") }

func (s *shop) copyAll() {
	s.copyEvents()
	s.copyCheckpoints()
}

// run runs a subtest with a shop that has topics of its own.
func (c clusters) run(t *testing.T, name string, keys setup, test func(*shop)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		test(newShop(t, c, keys, rand.Text()[:8]+"."))
	})
}

func TestMove(t *testing.T) {
	c := startClusters(t)
	for name, way := range map[string]struct {
		setup
		mirror func(*shop)
		flags  string
	}{
		"checkpoints mirrored":     {setup{audited, ""}, (*shop).copyAll, ""},
		"checkpoints not mirrored": {setup{audited, ""}, (*shop).copyEvents, "--adopt-slot"},
		"state in Postgres":        {setup{fromWAL, inPostgres}, (*shop).copyEvents, ""},
		"polling":                  {setup{polled, ""}, (*shop).copyAll, ""},
	} {
		c.run(t, name, way.setup, func(s *shop) {
			s.move(func() { way.mirror(s) }, way.flags)
			s.pruneAll()
		})
	}

	c.run(t, "a later loss is repaired", setup{fromWAL, ""}, func(s *shop) {
		s.move(s.copyAll, "")
		s.bridge.Stop()
		_, err := kadm.NewClient(s.client(s.new)).DeleteTopic(s.T.Context(), s.events())
		s.Check(err)
		s.copyEvents()
		s.bridge = s.Run()
		s.Do(exitDefects, "reconcile")
		s.expectPlan(plan{Rows: 120, Repeats: 120})
		s.repair("repair")
		s.expectOnce(1)
	})

	c.run(t, "a recovery sends no settled row", setup{fromWAL, ""}, func(s *shop) {
		s.move(s.copyAll, "")
		s.bridge.Stop()
		s.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", s.Name)
		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
		s.write(10)
		s.repair("repair")
		s.bridge = s.Run()
		s.repair("repair")
		s.expectOnce(101)
	})
}

func TestFailover(t *testing.T) {
	const (
		never  = iota
		behind // the checkpoints end before the mirrored events
		ahead  // they cover events that are not mirrored
	)
	c := startClusters(t)
	for name, way := range map[string]struct {
		setup
		checkpoints int
		restores    bool
	}{
		"checkpoints ahead":               {setup{audited, ""}, ahead, false},
		"checkpoints behind":              {setup{audited, ""}, behind, true},
		"checkpoints not mirrored":        {setup{audited, ""}, never, true},
		"exactly once, checkpoints ahead": {setup{fromWAL, exactlyOnce}, ahead, false},
		"state in Postgres":               {setup{fromWAL, inPostgres}, never, false},
		"polling, state behind":           {setup{polled, ""}, behind, false},
		"polling, state not mirrored":     {setup{polled, ""}, never, true},
	} {
		c.run(t, name, way.setup, func(s *shop) {
			if way.checkpoints == behind {
				s.copyCheckpoints()
			}
			s.write(10)
			s.await(s.old)
			s.copyEvents()
			s.lag()
			s.bridge.Stop()
			if way.checkpoints == ahead {
				s.copyCheckpoints()
			}
			if got := s.failOver(); got != way.restores {
				s.T.Errorf("the checkpoint was restored: got %t, want %t", got, way.restores)
			}
			s.pruneAll()
		})
	}
}

// The new cluster has no state, and walferry never publishes to the copy. So only the command can record its ID.
func TestADeletedCopyKeepsItsRows(t *testing.T) {
	c := startClusters(t)
	for name, way := range map[string]struct{ before, flags, after string }{
		"settle":   {flags: "--adopt-slot", after: "settle --assume-delivered"},
		"repair":   {flags: "--adopt-slot", after: "repair --yes"},
		"recovery": {before: "repair --backfill --yes"},
	} {
		c.run(t, name, setup{fromWAL, ""}, func(s *shop) {
			s.bridge.Stop()
			s.Exec("DELETE FROM outbox WHERE payload::text::int <= 100") // their records have expired
			s.copyEvents()
			s.use(s.new)
			if way.before != "" {
				s.Do(0, way.before)
			}
			if !s.start("run " + way.flags) {
				s.T.Fatal("the bridge has exited")
			}
			if way.after != "" {
				s.Do(0, way.after)
			}
			s.expectOnce(101)
			s.AwaitDo(0, "prune --keep 1ms --dry-run", "would delete 50 rows")

			_, err := kadm.NewClient(s.client(s.new)).DeleteTopic(s.T.Context(), s.events())
			s.Check(err)
			s.AwaitDo(0, "prune --keep 1ms --dry-run", s.events()+" was deleted")
			s.Do(0, "prune --keep 1ms")
			s.repair("repair")
			s.expectOnce(101)
		})
	}
}
