package kafka

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// Only new connections to the seed hang. The sink has its own, and the note of a new topic needs another.
func TestAPollerRetriesATimeoutOfTheStore(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	server, err := sharedServer()
	s.Check(err)
	seed := netfault.NewProxy(t, server.Addr())
	s.Configure(`
databases: [{name: $NAME, dsn: '$DSN', source: poll, outbox: [{table: outbox, topic: '$NAME.{aggregateid}', progress: {by: status}}]}]
kafka: {brokers: '` + seed.Listener.Addr().String() + `', dead_letter_topic: $NAME-dead}
checkpoint: {topic: $NAME-state}`)
	s.Do(0, "init")
	_, err = world.AdminOf(t, server).CreateTopics(t.Context(), 1, 1, nil, s.Name+".first", s.Name+".second")
	s.Check(err)
	p := s.Run()
	const pending = "SELECT count(*) FROM outbox WHERE status = 'pending'"
	s.Exec(site.InsertOutbox, "first", "1")
	s.AwaitQuery("0", pending)

	seed.SwallowNew()
	s.Exec(site.InsertOutbox, "second", "2")
	p.AwaitOutput("note the identity of topic")
	second := tenant{Site: s, addr: server.Addr(), topic: s.Name + ".second"}
	if got := second.values(); len(got) > 0 {
		t.Errorf("got %q before the note of the topic", got)
	}
	seed.Heal()
	p.AwaitState("streaming")
	s.AwaitQuery("0", pending)
	if got := second.values(); len(got) != 1 {
		t.Errorf("got %q, want one event", got)
	}
}
