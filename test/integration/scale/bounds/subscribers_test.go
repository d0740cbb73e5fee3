package bounds

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// subscriber is another team's database, which subscribes to a publisher.
type subscriber struct {
	*site.Site
	publisher *site.Site
}

// subscribe publishes the tables, such as ALL TABLES. An error disables the subscription.
func subscribe(publisher *site.Site, tables string) subscriber {
	s := subscriber{site.New(publisher.T), publisher}
	const orders = "CREATE TABLE orders (id serial PRIMARY KEY);"
	s.Exec(orders)
	publisher.Exec(orders + "CREATE PUBLICATION reports FOR " + tables)
	publisher.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", s.Name) // on one server, CREATE SUBSCRIPTION would wait for itself
	s.Exec(fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION '%s' PUBLICATION reports WITH (create_slot = false, copy_data = false, disable_on_error)", s.Name, publisher.DSN))
	s.T.Cleanup(func() { s.Exec("DROP SUBSCRIPTION " + s.Name) })
	return s
}

// expectChanges fails unless a new row arrives.
func (s subscriber) expectChanges() {
	s.T.Helper()
	s.publisher.Exec("INSERT INTO orders DEFAULT VALUES")
	const count = "SELECT count(*) FROM orders"
	site.Await(s.T, "the row at the subscriber", func() error {
		if s.Query("SELECT subenabled FROM pg_subscription WHERE subname = $1", s.Name) != "true" {
			s.T.Fatal("an error has stopped the subscription")
		}
		if got, want := s.Query(count), s.publisher.Query(count); got != want {
			return fmt.Errorf("got %s rows, want %s", got, want)
		}
		return nil
	})
}

// follow runs a command that must stop without creating a table, runs its SQL at the subscriber, and repeats it with the flag.
func (s subscriber) follow(walferry *site.Site, line string) {
	s.T.Helper()
	const count = "SELECT count(*) FROM pg_tables"
	before := s.publisher.Query(count)
	words := strings.Fields(line)
	p := walferry.Start(words...)
	p.Wait()
	s.expectChanges()
	p.Exit(1, "publication reports", "walferry "+words[0]+" --subscribers-ready")
	if got := s.publisher.Query(count); got != before {
		s.T.Errorf("got %s tables, want still %s", got, before)
	}
	for _, sql := range regexp.MustCompile(` need: (.*)`).FindAllStringSubmatch(p.Stdout(), -1) {
		s.Exec(sql[1])
	}
	walferry.Do(0, line+" --subscribers-ready")
}

func newDeployment(t *testing.T, source site.Source) *site.Deployment {
	s := site.New(t)
	d := &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}
	d.Use()
	return d
}

// The cases run one after another, because a server has only four workers for subscriptions.
func TestNewTablesStopNoSubscriber(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run("init and repair with "+source.Name, func(t *testing.T) {
			d := newDeployment(t, source)
			s := subscribe(d.Site, "ALL TABLES")
			s.follow(d.Site, "init")
			d.Do(0, "init") // tables that exist do not count
			p := d.Run()
			d.Write("a1")
			d.Expect("a1")
			p.Stop()
			s.expectChanges()

			const reset = "DROP SCHEMA IF EXISTS walferry_state, walferry_poll, walferry_readers CASCADE"
			d.Exec(reset + "; DELETE FROM outbox")
			s.Exec(reset)
			d.Do(1, "run")
			d.Do(1, "run --recover", "walferry repair --subscribers-ready")
			d.Do(1, "pause")
			s.follow(d.Site, "repair --yes")
			d.Run()
			d.Write("a2")
			d.Expect("a1 a2")
			s.expectChanges()
		})
	}
	t.Run("a published schema", func(t *testing.T) {
		d := newDeployment(t, site.Marking)
		s := subscribe(d.Site, "TABLES IN SCHEMA public")
		s.follow(d.Site, "init")
		d.Write("a1")
		s.expectChanges()
		s.AwaitQuery("0", "SELECT count(*) FROM pg_namespace WHERE nspname ~ 'walferry'")
	})
	t.Run("state.dsn", func(t *testing.T) {
		shop := site.New(t)
		s := subscribe(site.New(t), "ALL TABLES")
		shop.Configure(readerFile("shop", "slot: $NAME, publication: p", s.publisher))
		shop.Do(1, "run", "`walferry init")
		s.follow(shop, "init")
		s.Exec("ALTER SUBSCRIPTION " + s.Name + " REFRESH PUBLICATION")
		s.AwaitQuery("1", "SELECT count(*) FROM walferry_state.version")
		s.expectChanges()
	})
	t.Run("switch-to-wal", func(t *testing.T) {
		d := newDeployment(t, site.Polling)
		s := subscribe(d.Site, "ALL TABLES")
		s.follow(d.Site, "init")
		s.expectChanges()
		d.Exec("DROP SCHEMA walferry_state CASCADE")
		s.Exec("DROP SCHEMA walferry_state CASCADE")
		d.Do(1, "switch-to-wal", "--subscribers-ready")
		s.follow(d.Site, "init")
		d.Do(0, "switch-to-wal")
		s.expectChanges()
	})
	t.Run("a migration", func(t *testing.T) {
		d := newDeployment(t, site.WAL)
		s := subscribe(d.Site, "ALL TABLES")
		for _, d.Source = range []site.Source{site.WAL, site.Polling} {
			d.Use()
			if _, err := d.Connect().Exec(t.Context(), d.Do(0, "init --print")); err == nil || !strings.Contains(err.Error(), "subscribers") {
				t.Errorf("%s: got %v, want a refusal", d.Source.Name, err)
			}
		}
		script := d.Do(0, "init --print --subscribers-ready")
		s.Exec(script)
		d.Exec(script)
		d.Do(0, "init")
		s.expectChanges()
	})
	t.Run("the publication of the file", func(t *testing.T) {
		d := newDeployment(t, site.WAL)
		d.Exec("CREATE PUBLICATION p FOR ALL TABLES")
		d.Do(0, "init")
		d.AwaitQuery("1", "SELECT count(*) FROM walferry_readers.tables")
	})
}

// readerFile returns a configuration that reads the table outbox, and keeps its state in another database.
func readerFile(name, keys string, state *site.Site) string {
	return fmt.Sprintf("databases: [{name: %s, dsn: '$DSN', %s, outbox: [{table: outbox, time_column: at}]}]\n"+
		"sink: {file: %[1]s.ndjson}\nstate: {store: postgres, dsn: '%[3]s'}\ncheckpoint: {interval: 100ms}", name, keys, state.DSN)
}

const sharedOutbox = `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text NOT NULL, aggregateid text NOT NULL, type text,
	payload json, at timestamptz NOT NULL DEFAULT now(), seq bigserial UNIQUE, xid xid8 NOT NULL DEFAULT pg_current_xact_id()); CREATE INDEX ON outbox (xid)`

func TestOnlyASecondReaderNeedsTheList(t *testing.T) {
	t.Parallel()
	shop, state := site.New(t), site.New(t)
	s := subscribe(shop, "ALL TABLES")
	shop.Exec(sharedOutbox)
	s.Exec(sharedOutbox)
	first := readerFile("first", "slot: $NAME_first, publication: p", state)
	second := readerFile("second", "slot: $NAME_second, publication: p", state)
	shop.Configure(first)
	shop.Do(0, "init")
	shop.Do(0, "init --subscribers-ready")
	shop.Exec(shop.Do(0, "init --print"))
	s.expectChanges()
	shop.Do(0, "doctor", "publication reports")

	shop.Configure(second)
	s.follow(shop, "init")
	shop.Run().AwaitState("streaming")
	shop.Exec(site.InsertOutbox, "a", `"a1"`)
	shop.AwaitDo(0, "prune --keep 1ms", "deleted 0 rows", "still needs, slot "+shop.Name+"_first")

	shop.Configure(first)
	shop.Do(0, "init")
	shop.Run().AwaitState("streaming")
	shop.Configure(second)
	shop.AwaitDo(0, "prune --keep 1ms", "deleted 1 row")
	s.expectChanges()
}

func TestWithoutTheListASignOfAReaderKeepsRows(t *testing.T) {
	t.Parallel()
	for name, other := range map[string]struct{ keys, then, want string }{
		"slot":                   {"slot: $NAME_other, publication: p", "", "slot "},
		"slot without a comment": {"slot: $NAME_walferry, publication: q", "COMMENT ON PUBLICATION q IS NULL", "slot "},
		"poller":                 {"source: poll", "GRANT SELECT ON walferry_poll.pollers TO PUBLIC", "poller other"},
		"poller of another role": {"source: poll", "", "a poller"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shop, state := site.New(t), site.New(t)
			shop.Exec(sharedOutbox + "; CREATE ROLE " + shop.Name + " LOGIN REPLICATION; GRANT ALL ON outbox TO " + shop.Name)
			theirs := readerFile("other", other.keys, state)
			ours := strings.Replace(readerFile("shop", "slot: $NAME, publication: p", state), "$DSN", shop.DSNOf(shop.Name), 1)
			shop.Configure(theirs)
			shop.Do(0, "init")
			shop.Configure(ours)
			shop.Do(0, "init --admin-dsn "+shop.DSN)
			shop.Exec("DROP SCHEMA walferry_readers CASCADE; " + other.then)
			shop.Run().AwaitState("streaming")
			shop.Exec(site.InsertOutbox, "a", `"a1"`)
			site.Await(t, "the reason", func() error {
				if said := shop.Do(0, "prune --keep 1ms", "deleted 0 rows"); !strings.Contains(said, "still needs, "+other.want) {
					return fmt.Errorf("got %s", said)
				}
				return nil
			})

			shop.Configure(theirs)
			shop.Do(0, "drop --yes --tables", "still reads it")
			shop.Configure(ours)
			shop.AwaitDo(0, "prune --keep 1ms", "deleted 1 row")
		})
	}
}
