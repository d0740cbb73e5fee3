package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/walsender/contract"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The scripted walsender of unit tests and simulations passes the same cases.
func TestWalsenderContract(t *testing.T) {
	world.Parallel(t)
	for _, version := range world.OldestAndNewest(servers.PostgresVersions()) {
		t.Run(version, func(t *testing.T) {
			pg := world.OwnPostgres(t, version, servers.PostgresOptions{})
			s := &contractServer{pg: pg}
			s.exec(t, "CREATE TABLE outbox (id text, filler text)")
			s.exec(t, "CREATE TABLE other (filler text)")
			s.exec(t, "CREATE PUBLICATION "+contract.Slot+" FOR TABLE outbox")
			for _, c := range contract.Cases {
				t.Run(c.Name, func(t *testing.T) {
					s.timeout = c.SenderTimeout
					s.exec(t, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", contract.Slot)
					t.Cleanup(func() {
						world.Await(t, "the slot to be dropped", func() error { return s.try("SELECT pg_drop_replication_slot($1)", contract.Slot) })
					})
					c.Test(t, s)
				})
			}
		})
	}
}

// contractServer uses a new connection for each statement, because cases restart the server.
type contractServer struct {
	pg      *servers.PG
	timeout time.Duration
	columns int           // that were added
	down    chan struct{} // closed when the server has shut down
}

func (s *contractServer) open(t *testing.T) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), s.pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

func (s *contractServer) try(sql string, args ...any) error {
	conn, err := pgx.Connect(context.Background(), s.pg.DSN("postgres"))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.Background()) }()
	_, err = conn.Exec(context.Background(), sql, args...)
	return err
}

func (s *contractServer) exec(t *testing.T, sql string, args ...any) {
	t.Helper()
	if err := s.try(sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

func (s *contractServer) Connect(t *testing.T) (*pgconn.PgConn, error) {
	t.Helper()
	cfg, err := pgconn.ParseConfig(s.pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	maps.Copy(cfg.RuntimeParams, map[string]string{
		"replication": "database", "options": fmt.Sprintf("-c wal_sender_timeout=%d", s.timeout.Milliseconds()),
	})
	return pgconn.ConnectConfig(t.Context(), cfg)
}

// Commit writes the last transaction first.
func (s *contractServer) Commit(t *testing.T, txs ...contract.Tx) {
	t.Helper()
	conns := make([]*pgx.Conn, len(txs))
	run := func(conn *pgx.Conn, sql string, args ...any) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql, args...); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
	for i, tx := range slices.Backward(txs) {
		conns[i] = s.open(t)
		defer func() { _ = conns[i].Close(context.Background()) }()
		run(conns[i], "BEGIN")
		for _, c := range tx {
			switch c.Kind {
			case contract.Row:
				run(conns[i], "INSERT INTO outbox (id, filler) VALUES ($1, repeat('x', $2))", c.Text, c.Size)
			case contract.Message:
				run(conns[i], "SELECT pg_logical_emit_message(true, $1, $2::text)", contract.Slot, c.Text)
			case contract.AtOnce:
				other := s.open(t)
				run(other, "BEGIN")
				run(other, "SELECT pg_logical_emit_message(false, $1, $2::text)", contract.Slot, c.Text)
				run(other, "INSERT INTO outbox (id) VALUES ('rolled back')")
				run(other, "ROLLBACK")
				_ = other.Close(t.Context())
			case contract.Other:
				run(conns[i], "INSERT INTO other SELECT repeat('x', 100) FROM generate_series(1, 1000)")
			case contract.Meanwhile:
				c.Do()
			}
		}
	}
	for _, conn := range conns {
		run(conn, "COMMIT")
	}
}

func (s *contractServer) AddColumn(t *testing.T) {
	t.Helper()
	s.columns++
	s.exec(t, fmt.Sprintf("ALTER TABLE outbox ADD c%d text", s.columns))
}

func (s *contractServer) Confirmed(t *testing.T) (lsn event.LSN) {
	t.Helper()
	s.slot(t, "confirmed_flush_lsn::text", &lsn)
	return lsn
}

func (s *contractServer) Holder(t *testing.T) (pid uint32) {
	t.Helper()
	s.slot(t, "coalesce(active_pid, 0)", &pid)
	return pid
}

func (s *contractServer) slot(t *testing.T, column string, value any) {
	t.Helper()
	conn := s.open(t)
	defer func() { _ = conn.Close(context.Background()) }()
	if err := conn.QueryRow(t.Context(), "SELECT "+column+" FROM pg_replication_slots WHERE slot_name = $1", contract.Slot).Scan(value); err != nil {
		t.Fatal(err)
	}
}

func (s *contractServer) Advance(_ *testing.T, to event.LSN) error {
	return s.try("SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)", contract.Slot, to.String())
}

func (s *contractServer) Terminate(t *testing.T, pid uint32) {
	t.Helper()
	s.exec(t, "SELECT pg_terminate_backend($1)", pid)
}

func (s *contractServer) Shutdown(t *testing.T) {
	t.Helper()
	s.down = make(chan struct{})
	go func() {
		defer close(s.down)
		if err := s.pg.Stop("fast"); err != nil {
			t.Error(err)
		}
	}()
	world.Await(t, "the shutdown to begin", func() error {
		err := s.try("SELECT 1")
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == "57P03" {
			return nil
		}
		return fmt.Errorf("connect: %w", err)
	})
}

func (s *contractServer) Crash(t *testing.T) {
	t.Helper()
	if err := s.pg.Kill(); err != nil {
		t.Fatal(err)
	}
}

func (s *contractServer) Start(t *testing.T) {
	t.Helper()
	if s.down != nil {
		<-s.down
		s.down = nil
	}
	if err := s.pg.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}
