//go:build debezium

package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	format "github.com/walferry/walferry/internal/route/debezium"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

var seed = flag.Uint64("seed", rand.Uint64N(1e6), "seed of the generated rows")

// generatedRows is how many rows testdata/debezium/outbox.sql makes.
const generatedRows = 300

// connector is a configuration of Debezium. Its name is that of its database and slot, and a part of the names of its topics.
type connector struct {
	name     string
	file     string // in testdata/debezium; these have the settings of configurations that people have published, with other names
	settings string // if there is no file: properties with spaces between them; @ stands for the router's prefix
	wild     bool   // as in payloads

	conn *pgx.Conn
}

func connectors() []*connector {
	const text, plain = "org.apache.kafka.connect.storage.StringConverter", "value.converter=org.apache.kafka.connect.json.JsonConverter value.converter.schemas.enable=false"
	const expand, place = " @table.expand.json.payload=true", " @table.fields.additional.placement="
	const jsonHeaders = " header.converter=org.apache.kafka.connect.json.JsonConverter"
	return []*connector{
		{name: "billing", file: "billing.json"},
		{name: "parcels", file: "parcels.json"},
		{name: "tickets", file: "tickets.properties"},
		{name: "schemas", settings: jsonHeaders + place + "COLUMNS,type:envelope,c_decimal:envelope @table.field.event.schema.version=version"},
		{name: "modes", settings: jsonHeaders + place + "COLUMNS decimal.handling.mode=string binary.handling.mode=hex" +
			" value.converter=" + text + " key.converter=" + text + " @table.field.event.key=note" + expand},
		{name: "simple", settings: place + "COLUMNS,shard:partition,absent:header @table.field.additional.missing=ignore extended.headers.enabled=false" +
			" @table.field.event.payload=c_bytes value.converter=io.debezium.converters.BinaryDataConverter" +
			" @route.topic.regex=(o)(?<rest>.*?) @route.topic.replacement=simple.$10${rest}"},
		{name: "texts", settings: place + "COLUMNS,note:envelope decimal.handling.mode=double binary.handling.mode=base64 header.converter=" + text + expand},
		{name: "expanded", settings: expand, wild: true},
		{name: "nulls", settings: expand + " @table.json.payload.null.behavior=optional_bytes @route.tombstone.on.empty.payload=true", wild: true},
		{name: "plain", settings: plain + expand, wild: true},
		{name: "messages", settings: "transforms=decode,outbox transforms.decode.fields.null.include=true" + place + "note:header,shard:envelope" +
			" transforms.decode.type=io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent", wild: true},
	}
}

const commonSettings = `name=NAME connector.class=io.debezium.connector.postgresql.PostgresConnector plugin.name=pgoutput snapshot.mode=no_data
database.hostname=127.0.0.1 database.port=${env:DB_PORT} database.user=postgres database.dbname=NAME slot.name=NAME topic.prefix=NAME
table.include.list=public.outbox errors.tolerance=all transforms=outbox @type=io.debezium.transforms.outbox.EventRouter
@route.topic.replacement=NAME.${routedByValue} `

const workerSettings = `listeners=http://127.0.0.1:0
plugin.discovery=service_load
offset.storage.file.filename=connect.offsets
offset.flush.interval.ms=1000
task.shutdown.graceful.timeout.ms=30000
config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
bootstrap.servers=`

// trial holds the servers of TestRecordsEqual.
type trial struct {
	*testing.T
	pg          *servers.PG
	broker, dir string
}

func (t trial) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestRecordsEqual lets a real Debezium publish generated rows. Then walferry takes over each slot with the imported configuration, and
// the same rows are written again. Both records of each row must be equal.
func TestRecordsEqual(test *testing.T) {
	t, ctx, all := trial{T: test, dir: test.TempDir()}, test.Context(), connectors()
	t.Log("-seed", *seed)
	broker, err := servers.Kafka(ctx, servers.KafkaOptions{Properties: map[string]string{"num.partitions": "6", "auto.create.topics.enable": "true"}})
	t.must(err)
	defer func() { _ = broker.Close() }()
	t.pg, err = servers.Postgres(ctx, "18", servers.PostgresOptions{})
	t.must(err)
	defer func() { _ = t.pg.Close() }()
	t.broker = broker.Addr()
	for name, value := range map[string]string{"BROKERS": t.broker, "DB_PORT": fmt.Sprint(t.pg.Port()), "DB_PASSWORD": "unused"} {
		t.Setenv(name, value)
	}
	t.must(os.WriteFile(filepath.Join(t.dir, "worker.properties"), []byte(workerSettings+t.broker), 0o600))
	for i, c := range all {
		t.prepare(c, payloads{rand.New(rand.NewPCG(*seed, uint64(i))), c.wild})
	}
	stop := t.startDebezium(all)
	for _, c := range all {
		t.await(c, "slot_name = current_database() AND active_pid IN (SELECT pid FROM pg_stat_replication WHERE state = 'streaming')")
		if c.settings != "" {
			t.write(c)
			continue
		}
		wait := t.walferry(c, "shadow", "--events", fmt.Sprint(generatedRows))
		t.await(c, "temporary")
		t.write(c)
		t.Logf("%s: walferry shadow:\n%s", c.name, wait())
	}
	for _, c := range all {
		t.eventually(c.name+": Debezium's last record", func() bool {
			records := t.records(c)
			return len(records) == generatedRows || c.wild && records[t.query(c, "SELECT id::text FROM rows ORDER BY seq DESC")] != nil
		})
	}
	stop()
	for _, c := range all {
		theirs := t.records(c)
		t.write(c)
		t.walferry(c, "run", "--adopt-slot", "--until-lsn", t.query(c, "SELECT pg_current_wal_lsn()::text"))()
		t.compare(c, theirs, t.records(c))
	}
}

func (t trial) query(c *connector, sql string) (result string) {
	t.Helper()
	t.must(c.conn.QueryRow(t.Context(), sql).Scan(&result))
	return result
}

func (t trial) exec(conn *pgx.Conn, sql string, args ...any) {
	t.Helper()
	_, err := conn.Exec(t.Context(), sql, args...)
	t.must(err)
}

func (t trial) eventually(what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	if poll(ctx, 500*time.Millisecond, func() (bool, error) { return done(), nil }) != nil {
		t.Fatal("waited in vain for ", what)
	}
}

// await waits for a slot of the connector's database that meets a condition.
func (t trial) await(c *connector, condition string) {
	t.Helper()
	t.eventually(c.name+": "+condition, func() bool {
		return t.query(c, "SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database() AND "+condition) == "1"
	})
}

func (t trial) testdata(name string) string {
	data, err := os.ReadFile("testdata/debezium/" + name)
	t.must(err)
	return string(data)
}

// prepare creates the connector's database, rows and file, and imports the file.
func (t trial) prepare(c *connector, p payloads) {
	admin, err := pgx.Connect(t.Context(), t.pg.DSN("postgres"))
	t.must(err)
	t.exec(admin, "CREATE DATABASE "+c.name)
	t.must(admin.Close(t.Context()))
	c.conn, err = pgx.Connect(t.Context(), t.pg.DSN(c.name))
	t.must(err)
	t.exec(c.conn, fmt.Sprintf("SELECT setseed(%f); %s", p.Float64(), t.testdata("outbox.sql")))
	var texts []string
	for range generatedRows - 1 {
		texts = append(texts, p.next())
	}
	t.exec(c.conn, "UPDATE rows SET payload = ($1::text[])[seq]", append(texts, "{}")) // Debezium must not refuse the last row
	columns := t.query(c, "SELECT string_agg(attname || ':header', ',') FROM pg_attribute WHERE attrelid = 'outbox'::regclass AND attname ~ '^c_'")
	text := strings.NewReplacer("NAME", c.name, "@", "transforms.outbox.", "COLUMNS", columns, " ", "\n").Replace(commonSettings + c.settings)
	if c.file == "" {
		c.file = c.name + ".connector"
	} else {
		text = t.testdata(c.file)
	}
	t.must(os.WriteFile(filepath.Join(t.dir, c.file), []byte(text), 0o600))
	t.walferry(c, "config", "from-debezium", c.file, "--worker", "worker.properties")()
	file, err := os.OpenFile(filepath.Join(t.dir, c.name+".yaml"), os.O_APPEND|os.O_WRONLY, 0)
	t.must(err)
	_, err = file.WriteString(`admin: {listen: ""}`)
	t.must(err)
	t.must(file.Close())
}

func (t trial) write(c *connector) {
	if c.name != "messages" {
		t.exec(c.conn, "INSERT INTO outbox SELECT * FROM rows ORDER BY seq; DELETE FROM outbox")
		return
	}
	t.exec(c.conn, `SELECT pg_logical_emit_message(true, area, json_build_object('id', id, 'aggregatetype', aggregatetype, 'aggregateid', c_long,
		'note', note, 'shard', shard, 'payload', CASE WHEN payload IS JSON THEN payload::json END)::text) FROM rows ORDER BY seq`)
}

// walferry starts a command. wait returns its output, and reports an exit code other than 0.
func (t trial) walferry(c *connector, args ...string) (wait func() string) {
	binary, err := filepath.Abs("../bin/walferry")
	t.must(err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	cmd, output := exec.CommandContext(ctx, binary, append(args, "--config", c.name+".yaml")...), &bytes.Buffer{}
	cmd.Dir, cmd.Stdout, cmd.Stderr = t.dir, output, output
	t.must(cmd.Start())
	return func() string {
		defer cancel()
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v\n%s", cmd, err, output)
		}
		return output.String()
	}
}

// startDebezium starts a Debezium Server for each application.properties, and one Kafka Connect for all other connectors.
func (t trial) startDebezium(all []*connector) (stop func()) {
	server, err := findDebezium(t.Context(), "../.cache/bench", t.Logf)
	t.must(err)
	jars := filepath.Join(server.home, "..", "connect-"+debeziumVersion)
	if _, err := os.Stat(jars); err != nil {
		mvn := exec.CommandContext(t.Context(), "mvn", "--quiet", "--batch-mode", "--file", "testdata/debezium/pom.xml",
			"-Dmaven.repo.local="+filepath.Join(jars, "../../m2"), "dependency:copy-dependencies", "-DoutputDirectory="+jars+".partial")
		mvn.Stdout = os.Stderr
		t.must(mvn.Run())
		t.must(os.Rename(jars+".partial", jars))
	}
	connect := exec.CommandContext(t.Context(), server.java, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", jars+"/*",
		"org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties")
	commands := []*exec.Cmd{connect}
	for _, c := range all {
		if filepath.Ext(c.file) != ".properties" {
			connect.Dir, connect.Args = t.dir, append(connect.Args, c.file)
			continue
		}
		cmd, err := server.command(t.Context(), filepath.Join(t.dir, c.name), t.testdata(c.file)+"quarkus.log.level=ERROR\n")
		t.must(err)
		commands = append(commands, cmd)
	}
	for _, cmd := range commands {
		cmd.Args, cmd.Stdout, cmd.Stderr = slices.Insert(cmd.Args, 1, "-XX:TieredStopAtLevel=1"), os.Stderr, os.Stderr
		t.must(cmd.Start())
	}
	return func() {
		for _, cmd := range commands {
			t.must(cmd.Process.Signal(syscall.SIGTERM))
			_ = cmd.Wait() // Java reports the signal in its exit code
		}
	}
}

// records returns the newest record of each event in the connector's topics, by id.
func (t trial) records(c *connector) map[string]*kgo.Record {
	client, err := kadm.NewOptClient(kgo.SeedBrokers(t.broker))
	t.must(err)
	defer client.Close()
	listed, err := client.ListTopics(t.Context())
	t.must(err)
	topics := slices.DeleteFunc(listed.Names(), func(name string) bool { return !strings.Contains(name, c.name) || strings.HasPrefix(name, "shadow.") })
	if len(topics) == 0 {
		return nil
	}
	reader, err := kafkaclient.NewReader(t.Context(), []kgo.Opt{kgo.SeedBrokers(t.broker)}, kafkaclient.ReaderOptions{Timeout: time.Minute})
	t.must(err)
	defer reader.Close()
	records := map[string]*kgo.Record{}
	t.must(reader.Read(t.Context(), topics, time.Time{}, func(r *kgo.Record) error {
		header, ok := kafkaclient.Header(r, "id")
		if id := format.PlainID(header); ok && (records[id] == nil || r.Timestamp.After(records[id].Timestamp)) {
			records[id] = r
		}
		return nil
	}, func(int64, int64) {}))
	return records
}

// partsOf returns what must be equal in two records, by name.
func partsOf(r *kgo.Record) map[string]string {
	show := func(b []byte) string { return fmt.Sprintf("%s (nil: %t)", b, b == nil) }
	parts := map[string]string{"topic": r.Topic, "key": show(r.Key), "value": show(r.Value)}
	if r.Key != nil {
		parts["partition"] = fmt.Sprint(r.Partition)
	}
	for _, h := range r.Headers {
		parts["headers"] += h.Key + " "
		if h.Key != format.HeaderRunID {
			parts["header "+h.Key] = show(h.Value)
		}
	}
	return parts
}

func (t trial) compare(c *connector, theirs, ours map[string]*kgo.Record) {
	counts, reported := map[string]int{}, map[string]int{}
	for id, our := range ours {
		their, verdict := theirs[id], "equal"
		if their == nil {
			counts["Debezium refuses the row"]++
			continue
		}
		if !our.Timestamp.After(their.Timestamp) {
			t.Errorf("%s: walferry has not published %s", c.name, id)
			return
		}
		got := partsOf(our)
		for part, want := range partsOf(their) {
			switch wild := c.wild && part == "value"; {
			case got[part] == want:
			case wild && len(our.Value) > 0 && bytes.Equal(format.SortFields(our.Value), format.SortFields(their.Value)):
				verdict = "unstable order"
			case wild && (losesFields(their.Value, our.Value) || losesFieldsOfText(their.Value, our.Value)):
				verdict = "Debezium loses fields"
			default:
				if verdict, reported[part] = "DIFFERENT", reported[part]+1; reported[part] <= 2 {
					t.Errorf("%s: %s of %s\n got %s\nwant %s", c.name, part, id, got[part], want)
				}
			}
		}
		counts[verdict]++
	}
	t.Logf("%s: %v", c.name, counts)
	if len(ours) != generatedRows || counts["equal"] < generatedRows/2 {
		t.Errorf("%s: %d of %d rows have a record, and %d are equal", c.name, len(ours), generatedRows, counts["equal"])
	}
}
