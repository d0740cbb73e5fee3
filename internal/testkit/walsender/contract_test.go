package walsender_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/testkit/walsender"
	"github.com/walferry/walferry/internal/testkit/walsender/contract"
)

// Real servers pass the same cases in test/integration.
func TestContract(t *testing.T) {
	for _, c := range contract.Cases {
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := walsender.New(walsender.Config{Slot: contract.Slot, SenderTimeout: c.SenderTimeout})
				t.Cleanup(srv.Close)
				c.Test(t, &scripted{srv, table("outbox", "id", "filler")})
			})
		})
	}
}

// scripted is a walsender.Server as the contract wants it.
type scripted struct {
	*walsender.Server
	outbox pgoutput.Relation
}

func table(name string, columns ...string) pgoutput.Relation {
	rel := pgoutput.Relation{ID: 16385, Namespace: "public", Name: name, ReplicaIdentity: 'd'}
	for _, c := range columns {
		rel.Columns = append(rel.Columns, pgoutput.Column{Name: c, TypeOID: 25, TypeMod: -1})
	}
	return rel
}

func (s *scripted) Connect(t *testing.T) (*pgconn.PgConn, error) {
	t.Helper()
	return pgconn.ConnectConfig(t.Context(), config(t, s.Server, "replication=database"))
}

func (s *scripted) Commit(_ *testing.T, txs ...contract.Tx) {
	all := make([]walsender.Tx, len(txs))
	for i, tx := range txs {
		for _, c := range tx {
			switch c.Kind {
			case contract.Row:
				row := make([]pgoutput.Value, len(s.outbox.Columns))
				row[0], row[1] = pgoutput.Text(c.Text), pgoutput.Text(strings.Repeat("x", c.Size))
				all[i] = append(all[i], walsender.Insert(s.outbox, row...))
			case contract.Message:
				all[i] = append(all[i], walsender.Message(contract.Slot, []byte(c.Text)))
			case contract.AtOnce:
				s.Emit(contract.Slot, []byte(c.Text))
			case contract.Other:
				s.AdvanceWAL(100_000)
			case contract.Meanwhile:
				c.Do()
			}
		}
	}
	s.GroupCommit(all...)
}

func (s *scripted) AddColumn(*testing.T) { s.outbox = table("outbox", "id", "filler", "c") }

func (s *scripted) Confirmed(*testing.T) event.LSN { return s.Server.Confirmed() }

func (s *scripted) Holder(*testing.T) uint32 {
	if holder := s.Server.Holder(); holder != nil {
		return holder.PID()
	}
	return 0
}

func (s *scripted) Advance(_ *testing.T, to event.LSN) error {
	if err := s.Server.Advance(to).Err; err != nil {
		return pgconn.ErrorResponseToPgError(err)
	}
	return nil
}

func (s *scripted) Terminate(t *testing.T, pid uint32) {
	t.Helper()
	for _, session := range s.Sessions() {
		if session.PID() == pid {
			session.Terminate()
			return
		}
	}
	t.Error(errors.New("no such session"))
}

func (s *scripted) Shutdown(*testing.T) { s.Server.Shutdown() }
func (s *scripted) Crash(*testing.T)    { s.Server.Crash() }
func (s *scripted) Start(*testing.T)    { s.Server.Start(0) }
