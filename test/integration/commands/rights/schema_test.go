package rights

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestATriggerCreatesItsTableInTheRolesSchema(t *testing.T) {
	t.Parallel()
	const archiveSQL = `CREATE FUNCTION archive() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			CREATE TABLE IF NOT EXISTS archive_2027_01 (LIKE outbox);
			INSERT INTO archive_2027_01 OVERRIDING SYSTEM VALUE SELECT old.*;
			RETURN NULL;
		END $$;
		CREATE TRIGGER archive AFTER DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION archive()`
	deleting := site.Source{Name: "delete", Polls: true, Keys: site.Keys{Database: site.Polling.Keys.Database, Table: "progress: {by: delete}"}}
	for _, source := range []site.Source{site.WAL, deleting} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}
			d.SetUp()
			s.Exec(archiveSQL)
			s.Run()
			d.Write("a1")
			d.Expect("a1")
			if !source.Polls {
				s.Do(0, "prune --keep 1ms", "deleted 1 row")
			}
			s.AwaitQuery("0", "SELECT count(*) FROM outbox")
			s.AwaitQuery("1", "SELECT count(*) FROM public.archive_2027_01")
		})
	}
}

func TestAnEventTriggerCreatesItsTableInTheRolesSchema(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		s := site.New(t)
		s.Exec(`CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
				IF current_setting('log.active', true) = 'on' THEN RETURN; END IF;
				SET LOCAL log.active = 'on';
				CREATE TABLE IF NOT EXISTS ddl_log (tag text);
				INSERT INTO ddl_log VALUES (TG_TAG);
				SET LOCAL log.active = 'off';
			END $$;
			CREATE EVENT TRIGGER log_ddl ON ddl_command_end EXECUTE FUNCTION log_ddl()`)
		d := &site.Deployment{Site: s, Source: source, Broker: brokers.Webhook(s)}
		d.SetUp()
		s.AwaitQuery("true", "SELECT count(*) > 0 FROM public.ddl_log")
		s.Do(0, "drop --tables --yes")
	}
}

// The row's tenant is the current schema of a plain session.
func TestAConditionSeesTheRolesCurrentSchema(t *testing.T) {
	t.Parallel()
	pg := site.Postgres(t, servers.PostgresOptions{})
	for path, want := range map[string]string{
		`"$user", public`:             "public",
		`tenant, public`:              "tenant",
		`tenant, pg_catalog, public`:  "tenant",
		`pg_catalog, public`:          "pg_catalog",
		`missing, pg_catalog, public`: "pg_catalog",
		`missing`:                     "none",
		`''`:                          "none",
	} {
		t.Run(path, func(t *testing.T) {
			s := site.On(t, pg)
			s.Exec(`CREATE SCHEMA tenant;
				CREATE TABLE public.outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, payload json,
					seq bigserial, sent_at timestamptz, tenant text DEFAULT coalesce(current_schema(), 'none'));
				ALTER DATABASE ` + s.Name + " SET search_path = " + path)
			d := &site.Deployment{Site: s, Source: site.Polling, Broker: brokers.Webhook(s)}
			d.SetUp(site.Keys{Table: `order_column: seq,
				progress: {by: timestamp, column: sent_at, where: "tenant = coalesce(current_schema(), 'none')"}`})
			var got string
			const insert = `INSERT INTO public.outbox (aggregatetype, aggregateid, payload) VALUES ('order', 'a', '"a1"') RETURNING tenant`
			s.Check(s.Connect().QueryRow(t.Context(), insert).Scan(&got))
			if got != want {
				t.Fatalf("a plain session has the schema %s, want %s", got, want)
			}
			s.Run()
			d.Expect("a1")
		})
	}
}
