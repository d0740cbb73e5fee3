package catchup

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// writeAcrossBoundaries writes what must not depend on where a range begins. A range is about 128 KiB.
func (l *lab) writeAcrossBoundaries(round int) {
	on := func(conn *pgx.Conn, sql string) {
		l.T.Helper()
		_, err := conn.Exec(l.T.Context(), sql)
		l.Check(err)
	}
	long, aborted := l.Connect(), l.Connect()
	l.write(4)
	on(long, "BEGIN; "+l.insert(20, 700)+"SAVEPOINT a; INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'undone', 't', '1'; ROLLBACK TO a")
	on(aborted, "BEGIN; INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'undone', 't', '1' FROM generate_series(1, 500)")
	l.write(2)
	on(aborted, "ROLLBACK")
	l.seq++
	on(long, fmt.Sprintf(`SELECT pg_logical_emit_message(true, 'outbox', '{"id": "m%d", "aggregatetype": "order", "aggregateid": "m", "payload": 1}');
		SELECT pg_logical_emit_message(false, 'outbox', 'no event'); ALTER TABLE outbox ADD COLUMN c%[1]d int;`, round)+l.insert(200, 700)+"COMMIT")
	l.write(1)
	on(long, l.insert(1, 700_000)) // larger than the read buffer
	on(long, fmt.Sprintf("ALTER TABLE outbox DROP COLUMN c%d", round))
	on(long, "VACUUM pg_attribute")
	l.Check(errors.Join(long.Close(l.T.Context()), aborted.Close(l.T.Context())))
}

func TestTheRecordsAreThoseOfTheStream(t *testing.T) {
	for _, version := range servers.PostgresVersions() {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, version, nil, small+", catch_up_readers: 3", toFile)
			from := l.end()
			for round := range 8 {
				l.writeAcrossBoundaries(round)
			}
			l.write(4)
			backlog, _ := strconv.ParseFloat(l.Query("SELECT pg_current_wal_lsn() - $1", from), 64)
			p := l.Run()
			l.CaughtUp()
			p.AwaitOutput("caught up")
			if read, _ := catchUpOf(p, "read_bytes").(float64); read < 0.6*backlog {
				t.Errorf("the readers have read %.0f of %.0f bytes", read, backlog)
			}
			if left := l.Query(copies); left != "0" || strings.Contains(p.Output(), "session failed") {
				t.Errorf("%s copies are left, or a session has failed", left)
			}
			p.Stop()
			l.same(l.published(), l.streamed())
		})
	}
}

func TestDoctorDoesNotCountTheCopiesOfACatchUp(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, map[string]string{"max_replication_slots": "6"}, small, toFile)
	l.Exec("SELECT pg_copy_logical_replication_slot($1, 'walferry_catch_up_1')", l.Name)
	l.Do(0, "doctor", "for each of its readers (1)")
	l.Exec("SELECT pg_copy_logical_replication_slot($1, 'other')", l.Name)
	l.Do(0, "doctor", "3 of 6 replication slots are free")
}

// Whatever keeps the readers from working, the stream takes over, and says why.
func TestTheStreamTakesOver(t *testing.T) {
	for name, test := range map[string]struct {
		settings map[string]string
		during   func(l *lab) // after a third of the backlog
		says     string
		doctor   bool // it can tell beforehand
	}{
		"few free slots": {settings: map[string]string{"max_replication_slots": "5"}, says: "3 of 5 replication slots are free", doctor: true},
		"no right": {says: "GRANT SET ON PARAMETER temp_file_limit", doctor: true, during: func(l *lab) {
			l.Exec("CREATE ROLE bridge LOGIN REPLICATION IN ROLE pg_read_all_data, pg_write_all_data")
			l.configure(l.DSNOf("bridge"), "$NAME", small, toFile)
		}},
		"no right to decode": {says: "GRANT EXECUTE ON FUNCTION pg_logical_slot_get_binary_changes", doctor: true, during: func(l *lab) {
			l.Exec("CREATE ROLE bridge LOGIN REPLICATION IN ROLE pg_read_all_data, pg_write_all_data")
			l.Exec("REVOKE EXECUTE ON FUNCTION pg_logical_slot_get_binary_changes FROM public")
			l.configure(l.DSNOf("bridge"), "$NAME", small, toFile)
		}},
		"a huge result": {settings: map[string]string{"temp_file_limit": "2MB"}, says: "need more than temp_file_limit, which is 2.0 MiB", during: func(l *lab) {
			l.Exec(l.insert(20, 500_000))
		}},
		"a long transaction": {settings: map[string]string{"temp_file_limit": "1MB"}, says: "restart_lsn stays behind", during: func(l *lab) {
			_, err := l.Connect().Exec(l.T.Context(), "BEGIN; INSERT INTO business VALUES (1)")
			l.Check(err)
		}},
		"a transaction that is open throughout": {says: "has been open since the backlog began", during: func(l *lab) {
			_, err := l.Connect().Exec(l.T.Context(), "BEGIN; INSERT INTO business VALUES (1)")
			l.Check(err)
			l.Exec("DO $$ BEGIN FOR i IN 1..5000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
		}},
		"a large row in a transaction": {says: "larger than 2.0 MiB", during: func(l *lab) {
			l.Exec("ALTER TABLE outbox ADD COLUMN unread text")
			l.Exec(l.insert(500, 700) + "ALTER TABLE outbox ALTER unread SET DEFAULT repeat('x', 3000000);" + l.insert(1, 1) +
				"ALTER TABLE outbox ALTER unread DROP DEFAULT;" + l.insert(5, 1))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, newest, test.settings, small, toFile)
			l.write(10)
			if test.during != nil {
				test.during(l)
			}
			l.write(20)
			if test.doctor {
				l.Do(0, "doctor", test.says)
			}
			l.Do(0, "run --until-lsn "+l.end(), "the backlog is streamed", test.says)
			l.AwaitQuery("0", copies)
			l.same(l.published(), l.streamed())
		})
	}
}

func TestInitGivesItsRoleTheRight(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, nil, small, toFile)
	l.configure(l.DSNOf("bridge"), "$NAME", small, toFile)
	l.Do(0, "init --json --admin-dsn "+l.DSN, "set temp_file_limit")
	l.Do(0, "doctor", "at most 512 MiB of temporary files")
	l.Exec("ALTER ROLE bridge CONNECTION LIMIT 18") // enough without a catch-up
	l.Do(0, "doctor", "may leave none for readers")
}

// The bridge halts in the middle of a backlog of several legs.
func TestTheSlotFreesWALAndStaysBeforePoison(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, nil, small, toFile)
	l.write(30)
	firstLeg := l.end()
	l.write(40)
	before := l.seq
	l.Exec("INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'k', 't', to_json(repeat('x', 1500000))")
	poison := l.Query("SELECT pg_current_wal_insert_lsn()")
	l.write(10)
	p := l.Run()
	status := p.AwaitState("failed")
	if got := l.Query("SELECT restart_lsn > $2 AND confirmed_flush_lsn < $3 FROM pg_replication_slots WHERE slot_name = $1", l.Name, firstLeg, poison); got != "true" {
		t.Errorf("the slot has not freed the first leg, or has passed the poison")
	}
	if got := strings.Count(l.published(), "\n"); got != before {
		t.Errorf("got %d events, want the %d before the poison", got, before)
	}
	l.AwaitQuery("0", copies)
	l.Do(0, regexp.MustCompile("`walferry (dlq add [^`]*)`").FindStringSubmatch(fmt.Sprint(status["hint"]))[1])
	l.CaughtUp()
	if got := strings.Count(l.published(), "\n"); got != l.seq {
		t.Errorf("got %d events, want %d", got, l.seq)
	}
}

// A reader gets such a row in one piece, and shortens it as the stream does.
func TestTheDeadLetterOfALargeRowIsWhole(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, nil, small, "sink: {file: $FILE, max_record: 64KiB}\nstate: {store: postgres}")
	l.write(30)
	l.Exec("INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'k', 't', to_json(repeat('x', 1000000))")
	l.write(30)
	l.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: $NAME, "+
		"outbox: [{table: outbox, topic: $NAME, on_poison: dead_letter}], messages: {prefix: outbox, topic: $NAME}, %s}]\n"+
		"sink: {file: %s, max_record: 64KiB}\nstate: {store: postgres}%s", small, l.file, ownAdmin(t)))
	l.Run()
	l.CaughtUp()
	if got := l.Query("SELECT count(*) FROM walferry_state.dead_letters WHERE length(wal) > 1000000"); got != "1" {
		t.Errorf("got %s whole dead letters, want 1", got)
	}
}

func TestReplay(t *testing.T) {
	t.Parallel()
	const retain = ", retain: {max_bytes: 1GiB}"
	l := newLab(t, newest, nil, small+retain, toFile)
	from := l.end()
	l.write(20)
	middle, events := l.end(), l.seq
	// The readers give up at the last row. The stream then repeats the others, of which one has to be shortened.
	l.Exec("ALTER TABLE outbox ADD COLUMN unread text")
	l.Exec(l.insert(1, 700_000) + l.insert(500, 700) + "ALTER TABLE outbox ALTER unread SET DEFAULT repeat('x', 3000000);" + l.insert(1, 1) +
		"ALTER TABLE outbox ALTER unread DROP DEFAULT;" + l.insert(5, 1))
	l.write(10)
	l.Do(0, "run --until-lsn "+l.end())
	id := regexp.MustCompile(`\d{8}_\d{6}_[0-9a-f]{6}`)
	replay := func(keys, to string, says ...string) string {
		l.configure("$DSN", "$NAME", keys+retain, toFile)
		return id.ReplaceAllString(l.Do(0, "replay --to stdout --from-lsn "+from+to, says...), "ID")
	}
	l.same(replay(small, "", "the rest is streamed", "larger than 2.0 MiB"), replay("catch_up: off", ""))

	l.seq = events
	want := replay("catch_up: off", " --to-lsn "+middle)
	l.Exec("ALTER SYSTEM SET log_replication_commands = on")
	l.Exec("SELECT pg_reload_conf()")
	l.same(replay(small, " --to-lsn "+middle), want)
	if strings.Contains(l.pg.Log(), "received replication command: START_REPLICATION") {
		t.Errorf("the replay has used the stream:\n%s", l.pg.Log())
	}
	l.AwaitQuery("0", copies)
}

func TestARegclassIsPrintedAsInTheStream(t *testing.T) {
	t.Parallel()
	l := newLab(t, "15", nil, small, toFile)
	l.Exec("ALTER TABLE outbox ALTER aggregateid TYPE regclass USING aggregateid::regclass")
	const transactions, rows = 40, 50
	for range transactions {
		l.Exec("INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'business', 't', to_json(repeat('x', 1000)) FROM generate_series(1, $1::int)", rows)
		l.Exec("CHECKPOINT")
	}
	p := l.Run()
	l.CaughtUp()
	p.AwaitOutput("caught up")
	if read, _ := catchUpOf(p, "read_bytes").(float64); read == 0 {
		t.Error("the readers have read nothing")
	}
	p.Stop()
	lines, err := os.ReadFile(l.file)
	l.Check(err)
	if got := strings.Count(string(lines), `"business"`); got != transactions*rows {
		t.Errorf("got %d keys without a schema, want %d", got, transactions*rows)
	}
}
