package scenarios

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func firstSteps(c *cell) {
	switch address := c.Broker.Address(); {
	case c.name == toFile.name:
		c.writeNewConfig("events") // where brokers.File reads
	case address == "":
		c.Do(exitUsage, "config new --sink "+c.name+" --dsn "+c.DSN, "--sink")
		c.Use()
	default:
		ofBroker := c.Env
		c.Env = append(c.Env, "WALFERRY_DSN="+c.DSN, "WALFERRY_BROKERS="+address)
		c.Bare("config", "validate").Exit(0, "the environment is valid")
		c.Env = ofBroker
		c.writeNewConfig(address)
	}
	c.Do(0, "config validate")
	c.Do(1, "doctor", "walferry init")
	c.Start("init").ExitBriefly()
	result[any](c, 0, "init", "names a superuser")
	c.Broker.Listen()
	c.Do(0, "doctor", "names a superuser")
	c.Write("a1")
	c.Run()
	c.Expect("a1")
	if got, want := c.Broker.Messages()[0], c.IDOf("a1"); got.Key != "a" || got.Headers["id"] != want {
		c.T.Errorf("got %+v, want the key a and the id %s", got, want)
	}
}

// An administrator also creates the role, so init has the most to report.
func TestInitIsBrief(t *testing.T) {
	for name, flags := range map[string][]string{"plain": nil, "backfill": {"--backfill", "--if-new"}} {
		t.Run(name, func(t *testing.T) {
			inEachCell(t, func(c *cell) {
				c.open()
				keys := retaining
				if c.Source.Polls {
					keys = site.Keys{}
				}
				c.useRole(keys)
				c.Start(append([]string{"init", "--admin-dsn", c.DSN}, flags...)...).ExitBriefly()
			})
		})
	}
}

// writeNewConfig runs `config new`, and changes only the admin port, and the slot's name to the one that the harness knows.
func (c *cell) writeNewConfig(address string) {
	flag := " --url "
	if c.isKafka {
		flag = " --brokers "
	}
	c.Do(0, "config new --dsn "+c.DSN+" --source "+c.Source.Name+" --topic "+c.Name+".{aggregatetype} --sink "+c.name+flag+address, "`walferry init")
	text, err := os.ReadFile(c.Path)
	c.Check(err)
	withoutAdmin, _, _ := strings.Cut(string(text), "admin:")
	c.Configure(strings.Replace(withoutAdmin, "slot: walferry_", "slot: ", 1))
}

func withoutServers(c *cell) {
	file := func(name, text string) string {
		c.Check(os.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o600))
		return name
	}
	c.Use()
	row := file("row.json", `{"id": "7", "aggregatetype": "order", "aggregateid": "the-key", "type": "placed", "payload": "the-value"}`)
	c.Do(0, "route --sample "+row, c.Topic(), "the-key", "the-value")

	connector := file("connector.properties", `connector.class=io.debezium.connector.postgresql.PostgresConnector
database.hostname=127.0.0.1
database.user=cdc
database.dbname=shop
topic.prefix=shop
plugin.name=pgoutput
slot.name=former_slot
table.include.list=public.outbox
transforms=outbox
transforms.outbox.type=io.debezium.transforms.outbox.EventRouter
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
`)
	c.Do(0, "config from-debezium "+connector+" --brokers 127.0.0.1:9092 -c -", "slot: former_slot")
	c.Bare("version").Exit(0, "walferry ")
	c.Bare("help", "run").Exit(0, "--until-lsn")
	c.Bare("completion", "bash").Exit(0, "__complete")
}

// Another broker refuses what only Kafka can do, and does not ignore it.
func optionsOfKafka(c *cell) {
	c.Use(site.Keys{Sink: "max_record: 1B"})
	c.Do(exitConfig, "config validate", "sink.max_record must be")

	c.Use(site.Keys{Table: "columns: {partition: shard}"})
	if c.partitions {
		c.Do(0, "config validate")
	} else {
		c.Do(exitConfig, "config validate", "has no partitions")
	}
	if !c.isKafka {
		c.Use(site.Keys{Checkpoint: "topic: t"})
		c.Do(exitConfig, "config validate", "has no such topic")
	}

	c.Use(site.Keys{Top: "delivery: exactly_once"})
	switch {
	case !c.isKafka:
		c.Do(exitConfig, "config validate", "cannot commit events and checkpoints together")
	case c.Source.Polls:
		c.Do(exitConfig, "config validate", "delivery must be at_least_once with source: poll")
	default:
		c.Do(0, "config validate")
	}
}

func takeover(c *cell) {
	c.SetUp()
	leader := c.stream()
	standby := c.Run()
	standby.AwaitState("standby")
	c.Write("a1", "b1", "a2")
	c.Expect("a1 b1 a2")
	c.Do(0, "status --admin-listen "+leader.Admin, "streaming")
	c.Bare("healthcheck", "--url", "http://"+leader.Admin+"/readyz").Exit(0)

	leader.Stop()
	c.Bare("healthcheck", "--url", "http://"+leader.Admin+"/readyz").Exit(1)
	standby.AwaitState("streaming")
	c.Write("a3")
	c.awaitDelivered("a3")
	c.Expect("a1 b1 a2 a3")
	c.pruneUntil("")

	standby.Stop()
	c.Do(0, "drop --yes --tables")
	const left = "SELECT count(*) + (SELECT count(*) FROM pg_replication_slots WHERE database = current_database()) FROM pg_tables WHERE tablename = 'outbox'"
	if got := c.Query(left); got != "0" {
		c.T.Errorf("drop has left %s tables and slots", got)
	}
	c.Do(0, "init")
}

var secondPostgres = sync.OnceValues(func() (*servers.PG, error) {
	versions := servers.PostgresVersions()
	pg, err := servers.Postgres(context.Background(), versions[len(versions)-1], servers.PostgresOptions{})
	if err == nil {
		site.AtExit(pg.Close)
	}
	return pg, err
})

// Staging has a copy of production's configuration with another DSN. So it has the same names, and the same store unless that is the database.
func anotherDeployment(c *cell) {
	c.SetUp(letters, small)
	bridge := c.Run()
	c.Write("a1!", "b1")
	c.awaitDelivered("b1")
	c.Do(0, "pause --reason production")
	bridge.Stop()

	pg, err := secondPostgres()
	c.Check(err)
	staging := *c.Deployment
	staging.Site = site.On(c.T, pg)
	staging.Name, staging.Binary = c.Name, c.Binary
	staging.Use(letters, small)
	staging.Do(0, "drop --yes --tables")

	c.AwaitDo(1, "doctor", "paused since", "production")
	c.Do(0, "resume --wait 1ms")
	c.Do(0, "dlq list", ": 1\n")
	c.Use(letters)
	c.Do(0, "dlq retry", "1 published")
	bridge = c.Run()
	c.Write("b2")
	c.Expect("a1! b1 b2")
	bridge.Stop()
	c.Do(0, "drop --yes --tables", "dropped checkpoints")
}

func lostState(c *cell) {
	const unknown = "unknown for rows from before"
	c.keepStateInPostgres()
	c.SetUp(letters, small)
	bridge := c.Run()
	c.Write("a1!", "b1")
	c.Expect("b1")
	bridge.Stop()
	if said := c.AwaitDo(1, "doctor", "1 is open"); strings.Contains(said, unknown) {
		c.T.Errorf("doctor doubts the delivery without a gap: %s", said)
	}

	c.Exec("DROP SCHEMA walferry_state CASCADE")
	c.dropSlots()
	c.Do(0, "init --accept-gap")
	name := c.Query("SELECT min(owner) FROM walferry_state.checkpoints")
	c.Exec("INSERT INTO walferry_state.checkpoints VALUES ($1, $1 || '/dead/1', 'not JSON')", name)
	c.AwaitDo(1, "doctor", unknown, "settle --assume-delivered", "cannot be read")
}

func (c *cell) keepStateInPostgres() {
	if !strings.Contains(c.Broker.Keys().Top, "state:") {
		c.Source.Keys.Top = "state: {store: postgres}"
	}
	c.Broker = withoutCheckpointTopic{c.Broker}
}

// withoutCheckpointTopic is a broker for a deployment that has its state elsewhere.
type withoutCheckpointTopic struct{ site.Broker }

func (b withoutCheckpointTopic) Keys() site.Keys {
	keys := b.Broker.Keys()
	keys.Checkpoint = ""
	return keys
}

func (c *cell) dropSlots() {
	c.AwaitQuery("0", "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND active")
	c.Exec("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()")
}

// A slot stays when the broker changes.
func adoptedSlot(c *cell) {
	c.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: former}")
	c.Do(0, "init")
	c.Write("a1")
	c.Do(0, "run --until-lsn "+c.Query("SELECT pg_logical_emit_message(true, 'site', '')"))
	c.Write("a2")

	c.Use()
	c.Do(1, "init", "--adopt-slot")
	bridge := c.Run("--adopt-slot")
	bridge.AwaitOutput("streaming")
	c.Do(0, "init")
	c.Broker.Listen()
	c.Expect("a2")
	c.awaitReplayable("a2")
	c.publishBeside(bridge, "replay --from-table --in-place")
	c.Expect("a2 a1 a2")
}

// A dead letter of polling parks its key across the switch, and is retried from the side of the WAL.
func switchToWAL(c *cell) {
	c.DSN = site.On(c.T, site.Postgres(c.T, servers.PostgresOptions{})).DSN // a slot waits for the transactions of all databases
	c.SetUp(parking, small)
	poller := c.Run()
	c.Write("a1", "a2!", "b1")
	c.Expect("a1 b1")
	poller.Stop()
	c.Write("a3", "b2")
	c.writeAs("noise", "c1!")
	c.Use(parking, small, ignoringNoise)
	c.Do(0, "switch-to-wal", "published the last 1 row", "1 event is ignored")
	c.Write("a4", "b3")
	c.Source = site.Source{Keys: site.Keys{Database: "slot: walferry_$NAME, publication: walferry"}}
	c.Use(parking)
	c.Run()
	c.Expect("a1 b1 b2 b3")
	c.Do(0, "prune --keep 1ms", "deleted 4 rows", "kept 3 old rows of open dead letters", "while ignore.topics had")
	c.Do(0, "dlq retry", "3 published")
	c.Expect("a1 a2! a3 a4 b1 b2 b3")
}
