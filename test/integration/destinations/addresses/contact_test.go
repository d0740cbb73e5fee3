package addresses

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// mistake is a file with which the first contact fails.
type mistake struct {
	name  string
	file  string
	names string // a part of the advice, with the setting
	class string // that `walferry run` logs
}

const (
	retry = "retry"
	fatal = "fatal"
)

// fileWith returns a configuration. rest chooses the destination.
func fileWith(dsn, rest string) string {
	return "databases: [{name: $NAME, dsn: '" + dsn + "', slot: $NAME, publication: p, outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}]}]\n" + rest
}

// webAddr returns the address of a server that speaks HTTP.
func webAddr(t *testing.T) string {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ReadTimeout = time.Second
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// tryMistakes sets a deployment up with the right file, and then runs init, doctor, run and the other commands with each mistake.
func tryMistakes(t *testing.T, newSite func(*testing.T) *site.Site, right string, others []string, mistakes []mistake) {
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.Configure(right)
			s.Do(0, "init")
			s.Configure(m.file)
			doctor := s.Start("doctor", "--json")
			commands := []*site.Process{s.Start("init", "--timeout", "20s")}
			for _, line := range others {
				commands = append(commands, s.Start(strings.Fields(line)...))
			}
			m.checkDoctor(doctor)
			for _, p := range commands {
				failed := p.Wait() == 1 || p.Cmd.Args[1] == "status" // its code says whether events wait
				if !failed || strings.Count(p.Output(), m.names) != 1 {
					t.Errorf("%s: got exit code %d, want 1, and %q once", p.Cmd.Args[1:], p.Wait(), m.names)
				}
			}
			m.checkRun(s.Run())
			if strings.Contains(s.Said(), "s3cret") {
				t.Error("a command shows a password")
			}
		})
	}
}

func (m mistake) checkDoctor(p *site.Process) {
	type step struct{ In, Text string }
	type check struct {
		Status, Found string
		Cure          []step
	}
	p.Exit(1)
	var checks []check
	if err := json.Unmarshal([]byte(p.Stdout()), &checks); err != nil {
		p.T.Fatal(err)
	}
	failed := slices.DeleteFunc(checks, func(c check) bool { return c.Status != "error" })
	advises := func(s step) bool { return s.In == "do" && strings.Contains(s.Text, m.names) }
	if len(failed) != 1 || !slices.ContainsFunc(failed[0].Cure, advises) {
		p.T.Errorf("doctor: got the errors %v, want one with the advice %q", failed, m.names)
	}
}

func (m mistake) checkRun(p *site.Process) {
	p.AwaitOutput(`"class":`)
	if !strings.Contains(p.Output(), m.names) || !strings.Contains(p.Output(), `"class":"`+m.class) {
		p.T.Errorf("run: want %q and the class %s", m.names, m.class)
	} else if m.class == fatal {
		p.Exit(1)
	}
}

func TestFirstContactWithKafka(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority("company")
	at := world.SecureKafka(t, ca).ListenerAddr
	file := func(addr string, keys ...string) string {
		return fileWith("$DSN", fmt.Sprintf("kafka: {brokers: '%s', %s}", addr, strings.Join(keys, ", ")))
	}
	tls := fmt.Sprintf("tls: {enabled: true, ca_file: %q}", ca.File(t))
	login := world.SaslKeys("SCRAM-SHA-512", "admin", world.SecretPassword)
	right := file(at("LOGIN"), tls, login)
	all := []string{
		"status", "tail", "dlq list", "dlq show", "dlq retry", "pause", "resume", "reconcile", "repair --yes", "checkpoint list", "checkpoint save x",
		"prune --keep 1h", "replay --from-table", "reload",
	}
	tryMistakes(t, site.New, right, all, []mistake{{"no TLS", file(at("LOGIN"), login), "set kafka.tls.enabled to true", fatal}})
	tryMistakes(t, site.New, right, []string{"status", "tail", "dlq list", "pause"}, []mistake{
		{"no login", file(at("LOGIN"), tls), "set kafka.sasl", retry},
		{"advertised address refuses", file(at("ASTRAY")), "correct advertised.listeners", retry},
	})
	tryMistakes(t, site.New, right, []string{"status"}, []mistake{
		{"needless TLS", file(at("SCRAM"), tls, login), "remove kafka.tls", retry},
		{"no CA", file(at("LOGIN"), "tls: {enabled: true}", login), "kafka.tls.ca_file", fatal},
		{"needless login", file(at("TLS"), tls, login), "remove kafka.sasl", fatal},
		{"wrong mechanism", file(at("SCRAM"), world.SaslKeys("PLAIN", "admin", world.SecretPassword)), "kafka.sasl.mechanism", fatal},
		{"wrong password", file(at("SCRAM"), world.SaslKeys("SCRAM-SHA-512", "admin", world.WrongPassword)), "kafka.sasl.password", fatal},
		{"closed port", file(servers.HeldAddr(t)), "port in kafka.brokers", retry},
		{"port of HTTP", file(webAddr(t)), "port in kafka.brokers", fatal},
		{"port of the controller", file(at("CONTROLLER")), "port in kafka.brokers", retry},
		{"advertised address is silent", file(at("FIREWALLED")), "correct advertised.listeners", retry},
	})
	t.Run("a new deployment with its state in Postgres", func(t *testing.T) {
		t.Parallel()
		const state = "\nstate: {store: postgres}"
		s := site.New(t)
		s.Configure(file(at("LOGIN"), login) + state)
		s.Do(1, "init", "set kafka.tls.enabled to true")
		s.Configure(file(at("ASTRAY")) + state)
		s.Do(1, "init", "correct advertised.listeners")
		s.Configure(right + state)
		s.Do(0, "init")
		s.Run()
		s.Exec(site.InsertOutbox, "a", `"arrived"`)
		s.CaughtUp()
		s.Do(0, "tail --since 1h --count 1", "arrived")
	})
}

func TestFirstContactWithPostgres(t *testing.T) {
	t.Parallel()
	pg, _ := world.SecurePostgres(t)
	dsn, err := url.Parse(pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	const rest = "sink: {file: events.jsonl}\nstate: {store: postgres}"
	file := func(user, addr, query string) string {
		return fileWith("postgres://"+user+"@"+addr+"/$NAME"+query, rest)
	}
	newSite := func(t *testing.T) *site.Site { return site.On(t, pg) }
	tryMistakes(t, newSite, fileWith("$DSN", rest), []string{"status", "dlq list", "pause"}, []mistake{
		{"no TLS", file("encrypted", dsn.Host, "?sslmode=disable"), "sslmode=require", fatal},
		{"needless TLS", file("postgres", dsn.Host, "?sslmode=require"), "compare sslmode", fatal},
		{"no password", file("known", dsn.Host, ""), "the key password", fatal},
		{"wrong mechanism", file("known:"+world.SecretPassword, dsn.Host, "?require_auth=md5"), "require_auth with pg_hba.conf", fatal},
		{"closed port", file("postgres", servers.HeldAddr(t), ""), "port in dsn", retry},
		{"port of HTTP", file("postgres", webAddr(t), ""), "port in dsn", fatal},
	})
}

func TestFirstContactWithNATS(t *testing.T) {
	t.Parallel()
	start := func(config string) string {
		cluster, err := servers.NATS(t.Context(), servers.NATSOptions{Config: config})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cluster.Close() })
		return cluster.Nodes[0].Addr()
	}
	ca := certs.NewAuthority("company")
	cert, key := ca.Server().Files(t)
	secure := start(fmt.Sprintf("tls {cert_file: %q, key_file: %q, timeout: 60}\nauthorization {user: app, password: %q, timeout: 60}", cert, key, world.SecretPassword))
	file := func(addr string, keys ...string) string {
		return fileWith("$DSN", fmt.Sprintf("sink: {nats: {url: 'nats://%s', stream: {name: $NAME, max_bytes: 10MB}, %s}}", addr, strings.Join(keys, ", ")))
	}
	tls := fmt.Sprintf("tls: {enabled: true, ca_file: %q}", ca.File(t))
	login := "username: app, password: " + world.SecretPassword
	tryMistakes(t, site.New, file(secure, tls, login), []string{"status", "tail", "dlq list"}, []mistake{
		{"no TLS", file(secure, login), "sink.nats.tls.ca_file", fatal},
		{"needless TLS", file(start(""), tls), "without sink.nats.tls", fatal},
		{"no login", file(secure, tls), "the login in sink.nats", fatal},
		{"wrong mechanism", file(secure, tls, "token: "+world.SecretPassword), "the login in sink.nats", fatal},
		{"closed port", file(servers.HeldAddr(t)), "sink.nats.url", retry},
		{"port of HTTP", file(webAddr(t)), "sink.nats.url", retry},
	})
}
