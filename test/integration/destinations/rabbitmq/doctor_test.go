//go:build rabbitmq

package rabbitmq

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func TestDoctorSaysWhatItSeesAndPublishesNothing(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	w.Do(0, "doctor", "walferry is a durable topic exchange", "may publish 1020KiB", "unknown: AMQP does not show their settings", "outbox.event.*")
	w.configure("", "max_record: 2MiB", "")
	w.Do(1, "doctor", "warning  publishing", "raise max_message_size")
	w.do(func(c *amqp.Channel) error {
		return c.ExchangeDeclare("fleeting", amqp.ExchangeFanout, false, true, false, false, nil)
	})
	w.configure("exchange: fleeting", "", "")
	w.Do(1, "doctor", "fleeting is not durable")
	w.configure("exchange: amq.direct", "", "")
	w.Do(0, "doctor", "amq.direct is a durable direct exchange")
	if n := w.length("q"); n != 0 {
		t.Errorf("doctor has published %d messages", n)
	}
}

func TestTheRightToWriteIsEnough(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	writer := fmt.Sprintf("url: %q", w.user("^$", "^walferry$"))
	w.configure(writer, "", "")
	w.Do(1, "init", "permission configure")
	w.exchange("walferry", amqp.ExchangeTopic, nil)
	w.queue("q", nil)
	w.bind("q", "#")
	w.Do(0, "init")
	w.Do(0, "doctor", "unknown whether walferry is durable", "may publish")
	p := w.Run()
	w.insert("order", "k", 1)
	w.await("q", 1)
	p.Stop()
	w.Do(0, "replay --from-table --in-place --dry-run", "not checked: RabbitMQ's topic permissions")
	w.Do(1, "replay --from-table --dry-run", "needs the permission write", "replay.walferry")

	w.configure(writer+", exchange: amq.topic", "", "on_poison: dead_letter")
	w.Do(1, "doctor", "needs the permission write")
	w.insert("order", "k", 2)
	w.Run().AwaitState("failed", "needs the permission write")
}

func TestBadLogins(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	for url, want := range map[string]string{
		strings.Replace(w.url, "@", "-wrong@", 1): "does not accept the login",
		w.url + "-missing":                        "check the virtual host",
	} {
		w.configure(fmt.Sprintf("url: %q", url), "", "")
		w.Do(1, "run", want)
	}
	w.configure(fmt.Sprintf("url: %q", w.at(servers.HeldAddr(t))), "", "")
	w.Run().AwaitState("waiting", "connect to RabbitMQ")
}

func TestDoctorKnowsTheExchangesOfPlugins(t *testing.T) {
	t.Parallel()
	w, long := ready(t, "", "", ""), strings.Repeat("n", 200) // the server cuts its answer before the type
	for name, want := range map[string]string{"hash": "hash is a durable x-consistent-hash exchange", long: "unknown which type"} {
		w.exchange(name, "x-consistent-hash", nil)
		w.configure("exchange: "+name, "", "")
		w.Do(0, "doctor", want, "may publish")
	}
}

func TestDoctorLeavesNothingInAnExchangeWithAHistory(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.exchange("history", "x-recent-history", nil)
	w.do(func(c *amqp.Channel) error { return c.ExchangeBind("history", "#", "walferry", false, nil) })
	w.Do(0, "doctor", "may publish")
	w.configure(fmt.Sprintf("url: %q, exchange: history", w.user("^$", "^history$")), "", "")
	w.Do(0, "doctor", "may publish")
	w.Run()
	w.bindTo("history", "q", "")
	w.insert("order", "k", 1)
	w.CaughtUp()
	w.await("q", 1)
}

func TestSeveralHosts(t *testing.T) {
	t.Parallel()
	w, down := newWorld(t), servers.HeldAddr(t)
	hosts := func(all ...string) string { return fmt.Sprintf("url: %q", w.at(strings.Join(all, ","))) }
	w.configure(hosts(down, w.server.Addr(), servers.HeldAddr(t)), "", "")
	w.Do(0, "init", "created the exchange")
	w.Do(1, "doctor", "warning  connection", down, "may publish")
	w.queue("q", nil)
	w.bind("q", "#")
	p := w.Run()
	w.insert("order", "k", 1)
	w.await("q", 1)
	p.Stop()

	w.url = strings.Replace(w.url, "@", "-wrong@", 1)
	w.configure(hosts(w.server.Addr(), w.server.Addr()), "", "")
	w.Do(1, "run", "does not accept the login")
	w.configure(hosts(w.server.Addr(), down), "", "")
	w.Run().AwaitState("waiting", down, "does not accept the login")
}
