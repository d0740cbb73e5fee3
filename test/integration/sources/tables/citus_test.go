package tables

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// citusCatalog stands in for the extension, which the test servers lack. These are the tables that Citus 13.1 creates, without the
// columns that walferry does not read.
const citusCatalog = `SET allow_system_table_mods = on;
	CREATE TABLE pg_catalog.pg_dist_partition (logicalrelid regclass NOT NULL, repmodel "char" NOT NULL);
	CREATE TABLE pg_catalog.pg_dist_shard (logicalrelid regclass NOT NULL, shardid int8 NOT NULL);
	CREATE TABLE pg_catalog.pg_dist_placement (shardid bigint NOT NULL, groupid int NOT NULL);
	CREATE TABLE pg_catalog.pg_dist_local_group (groupid int NOT NULL PRIMARY KEY);
	INSERT INTO pg_dist_local_group VALUES (0);
	GRANT SELECT ON pg_dist_partition, pg_dist_shard, pg_dist_placement, pg_dist_local_group TO public`

func TestTablesOfCitus(t *testing.T) {
	world.Parallel(t)
	s := site.On(t, site.Postgres(t, servers.PostgresOptions{}))
	s.Exec(citusCatalog)
	s.Configure("databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: events}")
	configNew := "config new --config - --sink file --table public.outbox --dsn " + s.DSN
	refused := func(reason string) {
		t.Helper()
		for _, command := range []string{"init", "doctor", "run --until-lsn 0/1", configNew} {
			s.Do(1, command, reason, "undistribute_table")
		}
	}
	accepted := func() {
		t.Helper()
		for _, command := range []string{"init", "run --until-lsn 0/1", configNew} {
			s.Do(0, command)
		}
	}

	s.Exec(`CREATE TABLE orders (); INSERT INTO pg_dist_partition VALUES ('orders', 's')`)
	s.Do(0, "init")
	accepted() // an ordinary table beside distributed ones

	s.Exec(`INSERT INTO pg_dist_partition VALUES ('outbox', 's'); INSERT INTO pg_dist_shard VALUES ('outbox', 1), ('outbox', 2);
		INSERT INTO pg_dist_placement VALUES (1, 0), (2, 1)`)
	refused("Citus distributes table")

	s.Exec("UPDATE pg_dist_placement SET groupid = 0") // a single server, or a table that is only in Citus' metadata
	refused("citus.enable_change_data_capture is off")
	s.Exec("ALTER DATABASE " + s.Name + " SET citus.enable_change_data_capture = on")
	accepted()

	s.Exec("UPDATE pg_dist_partition SET repmodel = 't'; INSERT INTO pg_dist_placement VALUES (1, 1), (2, 1)") // a reference table
	bridge := s.Run()
	bridge.AwaitOutput("streaming")
	s.Exec("UPDATE pg_dist_local_group SET groupid = 1") // on a worker
	bridge.Exit(1, "Citus distributes table")
}
