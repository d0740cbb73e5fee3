package catchup

import (
	"errors"
	"os"
	"time"
)

const (
	mayBound   = "GRANT SET ON PARAMETER temp_file_limit TO bridge"
	hasStandby = "SELECT pg_create_physical_replication_slot('standby', true)"
	catchesUp  = "catching up"
)

// scenarios has each setting of Postgres 14 to 18 that limits, delays or ends a walsender, a slot or the connection of a reader,
// the extensions that do, and the processes that may hang.
func scenarios() map[string]scenario {
	return map[string]scenario{
		"no limit": {quick: true, says: catchesUp, doctor: "at most 512 MiB of temporary files"},

		"max_slot_wal_keep_size with little room": {
			quick: true, settings: map[string]string{"max_slot_wal_keep_size": "160MB"}, after: "16MiB", backlog: (*race).writeSegments,
			during: (*race).fillTheSlots, says: "limits the slot", doctor: "max_slot_wal_keep_size",
		},
		"max_slot_wal_keep_size with much room": { // a burst can use up any room before walferry notices it
			settings: map[string]string{"max_slot_wal_keep_size": "4GB"}, says: "limits the slot", doctor: "max_slot_wal_keep_size",
		},
		"max_slot_wal_keep_size that is set during a leg": {
			after: "16MiB", backlog: (*race).writeSegments, during: (*race).fillTheSlots, says: catchesUp,
		},
		"idle_replication_slot_timeout": {says: catchesUp, during: func(r *race) {
			r.readTo(1)
			r.set("idle_replication_slot_timeout", "1s")
			r.stall(2 * time.Second)
			r.Exec("CHECKPOINT")
		}},

		"tcp_user_timeout of the server": {quick: true, settings: map[string]string{"tcp_user_timeout": "1s"}, during: stallFor(4), says: catchesUp},
		"tcp_user_timeout of the role": {
			version: "15", role: []string{mayBound, "ALTER ROLE bridge SET tcp_user_timeout = '1s'"}, during: stallFor(4), says: catchesUp,
		},
		"keepalives": {during: stallFor(4), says: catchesUp, settings: map[string]string{
			"tcp_keepalives_idle": "1", "tcp_keepalives_interval": "1", "tcp_keepalives_count": "1", "client_connection_check_interval": "100ms",
		}},
		"wal_sender_timeout": {settings: map[string]string{"wal_sender_timeout": "6s"}, during: stallFor(8), says: catchesUp},
		"timeouts of statements and sessions": {during: stallFor(4), says: catchesUp, role: []string{
			mayBound, "ALTER ROLE bridge SET statement_timeout = '3s'", "ALTER ROLE bridge SET transaction_timeout = '3s'",
			"ALTER ROLE bridge SET lock_timeout = '3s'", "ALTER ROLE bridge SET idle_session_timeout = '3s'",
			"ALTER ROLE bridge SET idle_in_transaction_session_timeout = '3s'",
		}},

		"synchronized_standby_slots": {
			version: "17", settings: map[string]string{"synchronized_standby_slots": "standby"}, before: hasStandby, says: "do not have the WAL yet",
			during: func(r *race) {
				r.auto.process.AwaitOutput("the backlog is streamed")
				r.publishesNothing()
				r.set("synchronized_standby_slots", "")
			},
		},
		"synchronous_standby_names": {
			settings: map[string]string{"synchronous_standby_names": "*", "synchronous_commit": "local"}, says: catchesUp,
			role: []string{mayBound, "GRANT pg_read_all_settings TO bridge", "ALTER ROLE bridge SET synchronous_commit = on"},
		},
		// Postgres keeps the setting without the extension, which the servers of the tests lack.
		"pg_failover_slots": {
			quick: true, version: "15", settings: map[string]string{"pg_failover_slots.standby_slot_names": "standby"}, before: hasStandby,
			says: "pg_failover_slots.standby_slot_names", doctor: "pg_failover_slots.standby_slot_names",
		},
		"an unknown library and a standby": {
			settings: map[string]string{"session_preload_libraries": "auto_explain, $libdir/tcn"}, before: hasStandby,
			says: "preloads tcn,", doctor: "preloads tcn,",
		},
		"an unknown library and no standby": {settings: map[string]string{"session_preload_libraries": "tcn"}, says: catchesUp},
		"a known library and a standby": {
			settings: map[string]string{"shared_preload_libraries": "pg_stat_statements"}, before: hasStandby, says: catchesUp,
		},
		"hidden libraries and a standby": {
			role: []string{mayBound}, before: hasStandby, says: "GRANT pg_read_all_settings", doctor: "GRANT pg_read_all_settings",
		},

		"max_replication_slots without room":   {settings: map[string]string{"max_replication_slots": "5"}, says: "3 of 5", doctor: "3 of 5"},
		"max_replication_slots for one reader": {version: "14", settings: map[string]string{"max_replication_slots": "6"}, says: catchesUp},
		"max_wal_senders":                      {version: "16", settings: map[string]string{"max_wal_senders": "2"}, says: catchesUp},
		"max_connections": {
			settings: map[string]string{"max_connections": "20", "reserved_connections": "13"}, role: []string{mayBound},
			says: "max_connections", doctor: "max_connections",
		},
		"the connection limit of the role": {
			role: []string{mayBound, "ALTER ROLE bridge CONNECTION LIMIT 6"}, says: "connections are free", doctor: "CONNECTION LIMIT",
		},
		"the connection limit of the database": {
			role: []string{mayBound, "ALTER DATABASE $NAME CONNECTION LIMIT 6"}, says: "connections are free",
		},

		"a temp_file_limit that cannot be lowered": {
			quick: true, role: []string{"ALTER ROLE bridge SET temp_file_limit = '20GB'"},
			says: "temp_file_limit of 20 GiB", doctor: "temp_file_limit of 20 GiB",
		},
		"a temp_file_limit that can be lowered": {
			settings: map[string]string{"temp_file_limit": "20GB"}, says: catchesUp, doctor: "at most 2.0 GiB of temporary files",
		},
		"a temp_file_limit that is reached": {settings: map[string]string{"temp_file_limit": "2MB"}, says: "need more than temp_file_limit"},
		"logical_decoding_work_mem":         {settings: map[string]string{"logical_decoding_work_mem": "64kB"}, says: catchesUp},

		"a frozen scout":  {says: "has not answered", during: frozen(scout)},
		"a frozen reader": {says: "has not answered", during: frozen(blockedReader)},
		"a reader that is terminated in a transaction": {says: "the backlog is streamed", during: func(r *race) {
			r.readTo(1)
			r.Exec("SELECT pg_terminate_backend(" + r.awaitProcess(blockedReader) + ")")
		}},
	}
}

// stallFor lets the broker take nothing for so many seconds after the first event.
func stallFor(seconds time.Duration) func(*race) {
	return func(r *race) {
		r.readTo(1)
		r.stall(seconds * time.Second)
	}
}

// stall waits until both walsenders have filled their sockets, and then for longer than a timeout of the server.
func (r *race) stall(d time.Duration) {
	r.AwaitQuery("2", "SELECT count(*) FROM pg_stat_activity WHERE lower(wait_event) = 'walsenderwritedata'")
	<-time.After(d)
}

// frozen stops a process of the catch-up, which the log must then name.
func frozen(query string) func(*race) {
	return func(r *race) {
		r.readTo(1)
		pid := r.freeze(query)
		r.readTo(r.seq)
		r.auto.process.AwaitOutput("pg_terminate_backend(" + pid + ")")
	}
}

func (r *race) set(name, value string) {
	r.Check(r.pg.SetConf(r.T.Context(), map[string]string{name: value}))
}

func (r *race) publishesNothing() {
	for _, s := range []*stalled{r.off, r.auto} {
		r.Check(s.out.SetReadDeadline(time.Now().Add(time.Second)))
		if _, err := s.out.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			r.T.Fatalf("%s: got output or an error (%v), want neither", s.Name, err)
		}
	}
}

// segment is the only transaction with events in one segment of WAL.
type segment struct {
	start string // the LSN before it
	last  int    // its last event
}

// writeSegments fills 128 MB of WAL. Each segment begins with a restart point.
//
// A walsender ignores restart points while an earlier one waits for its confirmation, and Linux lets a connection buffer up to 36 MB. So a
// walsender can be far enough ahead to ignore them all. The third segment has 42 MB of events, which holds it back until the second is confirmed.
func (r *race) writeSegments() {
	for _, events := range []int{100, 100, 1400, 100, 100, 100, 200, 200} {
		start := r.Query("SELECT pg_current_wal_insert_lsn()")
		r.Exec(r.insert(events, 30_000))
		r.segments = append(r.segments, segment{start, r.seq})
		r.nextSegment()
	}
}

func (r *race) nextSegment() {
	r.Exec("INSERT INTO business VALUES (1)")
	r.Exec("SELECT pg_switch_wal()")
	r.Exec("CHECKPOINT")
}

// fillTheSlots lets the broker stall after most of the backlog. Then Postgres deletes the first two segments, which the stream has freed.
func (r *race) fillTheSlots() {
	r.readMostSegments()
	r.set("max_slot_wal_keep_size", "160MB")
	r.awaitFreedSegments()
	for range 4 {
		r.nextSegment()
	}
}

func (r *race) readMostSegments() {
	for _, s := range r.segments[:len(r.segments)-2] {
		r.readTo(s.last + 50) // the sink acknowledges whole batches
		r.AwaitQuery("2", "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary AND confirmed_flush_lsn > $1", s.start)
	}
}

func (r *race) awaitFreedSegments() {
	for _, slot := range []string{"reference", r.Name} {
		r.AwaitQuery("true", "SELECT pg_current_wal_lsn() - restart_lsn < 100 * 1024 * 1024 FROM pg_replication_slots WHERE slot_name = '"+slot+"'")
	}
}
