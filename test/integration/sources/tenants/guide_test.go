package tenants

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// saas is a deployment with the names of docs/guides/tenants.md. It has a server of its own, because roles belong to the server.
type saas struct {
	*site.Deployment
	bridge *site.Process
}

// saasColumns makes each row an hour old, so that it can be pruned at once.
const saasColumns = `(id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text NOT NULL DEFAULT 'order', aggregateid text NOT NULL,
	type text, payload json, created_at timestamptz NOT NULL DEFAULT now() - interval '1h', UNIQUE (created_at, id))`

// newSaaS creates the roles and the template. keys are those of the database in the configuration.
func newSaaS(t *testing.T, version string, broker func(*site.Site) site.Broker, keys string) *saas {
	return saasOn(t, site.PostgresOf(t, version, servers.PostgresOptions{}), broker, keys)
}

func saasOn(t *testing.T, pg *servers.PG, broker func(*site.Site) site.Broker, keys string) *saas {
	at := site.On(t, pg)
	s := &saas{Deployment: &site.Deployment{Site: at, Broker: broker(at)}}
	s.Exec(`CREATE ROLE app LOGIN; CREATE ROLE other LOGIN; CREATE ROLE walferry LOGIN REPLICATION; CREATE ROLE dba LOGIN REPLICATION IN ROLE app;
		GRANT CREATE ON DATABASE ` + s.Name + ` TO app, other, dba`)
	s.as("app", "CREATE SCHEMA template CREATE TABLE outbox "+saasColumns)
	s.configure("tenant_*.outbox", keys)
	return s
}

func (s *saas) configure(table, keys string) {
	s.Configure(fmt.Sprintf(`databases:
  - {name: $NAME, dsn: '%s', slot: $NAME, publication: walferry, %s,
     outbox: [{table: '%s', topic: '$NAME.{aggregatetype}', time_column: created_at}]}
sink: {%s}
checkpoint: {interval: 100ms}`, s.DSNOf("walferry"), keys, table, s.Broker.Keys().Sink))
}

func (s *saas) as(role, sql string) {
	s.T.Helper()
	s.Exec("SET SESSION AUTHORIZATION " + role + "; " + sql)
}

// recipe returns the blocks of SQL under a heading of a guide.
func (s *saas) recipe(guide, heading string) (blocks []string) {
	page, err := os.ReadFile(repo.Path("docs/guides/" + guide))
	s.Check(err)
	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, block := range regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, block[1])
	}
	if blocks == nil {
		s.T.Fatalf("%s has no SQL under %q", guide, heading)
	}
	return blocks
}

func (s *saas) installTrigger() { s.Exec(strings.Join(s.recipe("tenants.md", "Add tenants"), "")) }

// init runs `walferry init`, which must print each of the parts.
func (s *saas) init(parts ...string) {
	s.Do(0, "init --admin-dsn "+s.DSNOf("dba"), parts...)
	s.Broker.Listen()
}

func (s *saas) stream() {
	s.bridge = s.Run()
	s.bridge.AwaitState("streaming")
}

func (s *saas) wantPublished(want string) {
	s.T.Helper()
	if got := s.Query("SELECT string_agg(prrelid::regclass::text, ' ' ORDER BY prrelid::regclass::text) FROM pg_publication_rel"); got != want {
		s.T.Fatalf("got the published tables %q, want %q", got, want)
	}
}

func cloneSQL(tenant string) string {
	return fmt.Sprintf("CREATE SCHEMA tenant_%s; CREATE TABLE tenant_%[1]s.outbox (LIKE template.outbox INCLUDING ALL);", tenant)
}

func emitSQL(tenant, text string) string {
	return fmt.Sprintf(`INSERT INTO tenant_%s.outbox (aggregateid, payload) VALUES ('%[1]s', '"%s"');`, tenant, text)
}

func onOldestAndNewest(t *testing.T, test func(*saas)) {
	t.Parallel()
	for _, version := range []string{"14", servers.NewestPostgres} {
		t.Run(version, func(t *testing.T) { test(newSaaS(t, version, brokers.JetStream, "audit: true")) })
	}
}

func TestTheTriggerOfTheGuide(t *testing.T) {
	onOldestAndNewest(t, func(s *saas) {
		s.installTrigger()
		s.as("app", cloneSQL("a"))
		if got := s.Query("has_schema_privilege('walferry', 'tenant_a', 'USAGE')"); got != "false" {
			s.T.Error("the trigger has granted a privilege without the publication")
		}
		s.init("docs/guides/tenants.md")
		s.stream()
		s.as("app", emitSQL("a", "a1")+cloneSQL("b")+emitSQL("b", "b1"))
		s.as("app", "CREATE SCHEMA tenant_c CREATE TABLE outbox "+saasColumns+";"+emitSQL("c", "c1"))
		s.as("app", `CREATE SCHEMA tenant_d; CREATE TABLE tenant_d.outbox (LIKE template.outbox INCLUDING DEFAULTS) PARTITION BY RANGE (created_at);
			CREATE TABLE tenant_d.part PARTITION OF tenant_d.outbox DEFAULT;`+emitSQL("d", "d1"))
		s.as("app", `CREATE SCHEMA "tenant_E's %s" CREATE TABLE outbox `+saasColumns)

		s.as("app", `CREATE TABLE IF NOT EXISTS tenant_b.outbox (); CREATE TABLE tenant_b.orders (); CREATE TEMP TABLE outbox ();
			CREATE SCHEMA tenants CREATE TABLE outbox (); CREATE SCHEMA tenant_shared; GRANT ALL ON SCHEMA tenant_shared TO other`)
		s.as("other", "CREATE TABLE tenant_shared.outbox (); CREATE SCHEMA tenant_other CREATE TABLE outbox ()")
		s.wantPublished(`"tenant_E's %s".outbox tenant_a.outbox tenant_b.outbox tenant_c.outbox tenant_d.outbox`)
		s.Expect("a1 b1 c1 d1")
		s.Do(0, "reconcile")
		s.Do(0, "audit")

		s.Exec("DROP SCHEMA outbox_admin CASCADE")
		s.as("app", cloneSQL("z")+emitSQL("z", "z1"))
		s.bridge.Exit(1, "tenant_z", "docs/guides/tenants.md")
	})
}

func TestTheGuideWithoutASuperuser(t *testing.T) {
	onOldestAndNewest(t, func(s *saas) {
		s.init()
		s.stream()
		if s.Query("current_setting('server_version_num')::int >= 160000") == "true" {
			s.Exec("GRANT app TO dba WITH ADMIN TRUE, INHERIT FALSE, SET FALSE") // all that the creator of a role gets
			s.as("dba", "GRANT app TO CURRENT_USER")
		}
		steps := s.recipe("tenants.md", "Without a superuser")
		s.as("dba", s.recipe("tenants.md", "Add tenants")[0]+steps[0])
		s.as("app", steps[1]+emitSQL("globex", "a1"))
		s.as("app", "SELECT outbox_admin.publish('tenant_globex.outbox'), outbox_admin.publish('template.outbox')")
		s.wantPublished("tenant_globex.outbox")
		if got := s.Query("has_function_privilege('other', 'outbox_admin.publish(regclass)', 'EXECUTE')"); got != "false" {
			s.T.Error("another role may call the function")
		}
		s.Expect("a1")
		s.Do(0, "reconcile")
	})
}

func TestOurRecipesTolerateTheTrigger(t *testing.T) {
	onOldestAndNewest(t, func(s *saas) {
		s.Exec("ALTER ROLE app REPLICATION")
		s.installTrigger()
		s.as("app", "CREATE PUBLICATION walferry WITH (publish = 'insert', publish_via_partition_root = true); CREATE SCHEMA tenant_a; CREATE SCHEMA tenant_b")
		s.configure("tenant_a.outbox", "audit: true")
		s.Do(0, "init --admin-dsn "+s.DSNOf("app"))
		s.configure("tenant_b.outbox", "audit: true")
		s.as("app", s.Do(0, "init --print"))
		s.as("app", "SET search_path = tenant_a;"+s.recipe("migrations.md", "Replace the table")[0])
		s.as("app", "SET search_path = tenant_b;"+strings.Join(s.recipe("migrations.md", "Partition the table"), ""))
		s.wantPublished("tenant_a.outbox tenant_a.outbox_before tenant_b.outbox tenant_b.outbox_before")

		_, err := s.Connect().Exec(s.T.Context(), "SET ROLE app;"+cloneSQL("c")+"ALTER PUBLICATION walferry ADD TABLE tenant_c.outbox")
		if err == nil || !strings.Contains(err.Error(), "42710") {
			s.T.Errorf("got %v from a plain ADD TABLE, want the failure that the guide warns of", err)
		}
	})
}
