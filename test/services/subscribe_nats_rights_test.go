package services

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// restricted is a carrier whose consumers have another user than the test.
type restricted struct {
	*jetStream
	user *jetStream
}

func (r restricted) consumer(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
	return r.user.consumer(cfg, handle)
}

func TestJetStreamWithTheDocumentedRights(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("../../consume/natsjs/natsjs.go")
	must(t, err)
	_, section, _ := strings.Cut(strings.ReplaceAll(string(source), "\n//", "\n"), "# Permissions")
	rights := strings.Replace(regexp.MustCompile(`(?s)permissions: \{.*?\}`).FindString(section), "billing.dead-letters", "dead", 1)
	equal(t, "the package comment has rights", rights != "", true)
	cluster, err := servers.NATS(t.Context(), servers.NATSOptions{
		Config: "no_auth_user: admin\nauthorization: {users: [{user: admin, password: p}, {user: billing, password: p, " + rights + "}]}",
	})
	must(t, err)
	t.Cleanup(func() { cluster.Close() })
	login := func(user string) *jetStream {
		conn, err := nats.Connect(cluster.URL(), nats.UserInfo(user, "p"))
		must(t, err)
		t.Cleanup(conn.Close)
		js, err := jetstream.New(conn)
		must(t, err)
		return &jetStream{t: t, cluster: cluster, js: js}
	}
	r := restricted{login("admin"), login("billing")}
	r.create(jetstream.StreamConfig{Name: "events", Subjects: []string{"events.>"}, AllowDirect: true})
	r.create(jetstream.StreamConfig{Name: "dead"})
	s := newSubscription(t, r)
	s.giveUp(2, 1).stop()
	s.replay(0, ": 2 sent")
	r.publish("events.user", "1", "not for this group")
	i := s.start(subscribe.Config{Attempts: 1}, s.note)
	s.await(2)
	eventually(t, "the other subject is passed", func() bool { all := i.Status(); return len(all) == 2 && all[1].Frontier == 4 })
	i.stop()
	must(t, r.user.js.Conn().LastError())
}
