package volume

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// slowStatus stands in for a large table: the queries that count all statuses need 11 seconds for the status failed.
const slowStatus = `CREATE TYPE status AS ENUM ('pending', 'sent', 'failed');
	CREATE FUNCTION slow_text(s status) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
		IF format('%s', s) = 'failed' AND current_query() ~ 'limit all|is not true limit' THEN
			PERFORM pg_sleep_until(statement_timestamp() + '11s');
		END IF;
		RETURN format('%s', s);
	END $$;
	CREATE CAST (status AS text) WITH FUNCTION slow_text;
	CREATE FUNCTION slow_equal(status, status) RETURNS bool IMMUTABLE RETURN $1::text = $2::text;
	CREATE OPERATOR pg_catalog.= (LEFTARG = status, RIGHTARG = status, FUNCTION = slow_equal);
	ALTER TABLE outbox ADD status status NOT NULL DEFAULT 'pending'`

func TestAnIncompleteCountOfTheStatusIsReported(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.Source = site.Marking
	s.Exec(shopTable + ";" + slowStatus)
	s.SetUp(site.Keys{Table: "order_column: n"})
	s.Exec("INSERT INTO outbox (payload, status) SELECT '1', 'sent' FROM generate_series(1, 2000)")
	s.Exec("INSERT INTO outbox (payload, status) VALUES ('1', 'failed'); ANALYZE outbox")
	const query = `count(*) FROM "public"."outbox" GROUP BY 1;`
	s.Bare("config", "new", "--source", "poll", "--table", "public.outbox", "--dsn", s.DSN, "--brokers", site.Kafka(t)[0], "--config", s.Dir+"/new.yaml").
		Exit(0, "not all rows could be counted", query)
	// The exit code is 1 in both cases, because the table lacks its index.
	s.Do(1, "doctor --timeout 20s", "it is unknown whether", query)
	s.Do(1, "doctor --timeout 5m", "neither pending nor sent")
}
