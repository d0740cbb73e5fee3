package pg

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// ErrOtherServer means that two connections with the same DSN reached
// different servers. A failover may be in progress.
var ErrOtherServer = errors.New("two connections of one DSN lead to different servers")

// Server is the Postgres server of an entry. All its connections go to one of the hosts of its DSN.
// It holds no connection, and may be copied.
type Server struct {
	Client
	// DSN returns the settings of walferry's role with all hosts, and with freshly read secrets.
	DSN     func() (*pgx.ConnConfig, error)
	DSNFile string // "" unless the DSN is in a file
	Way     Way
	// Choose is a Decider for a DSN with several hosts, which all has.
	Choose func(ctx context.Context, choice *Choice, all Target, last Answer) (Answer, error)
}

// AllHosts returns the Target with all hosts of the DSN. To connect, use Target.
func (s Server) AllHosts() (Target, error) {
	cfg, err := s.DSN()
	return s.To(cfg), err
}

// Target returns the chosen host. The first call chooses it.
func (s Server) Target(ctx context.Context) (Target, error) {
	cfg, err := s.DSN()
	if err != nil {
		return Target{}, err
	}
	all := s.To(cfg.Copy())
	choice := s.choiceFor(cfg)
	cfg, err = choice.Config(ctx, cfg, func(ctx context.Context, last Answer) (Answer, error) {
		return s.Choose(ctx, choice, all, last)
	})
	return s.To(cfg), err
}

// Connect opens an SQL connection in the entry's Way. If it may pass a pooler, leave nothing in its session.
// In a Command, it may return a connection that an earlier With has used.
func (s Server) Connect(ctx context.Context) (*pgx.Conn, error) {
	t, err := s.Target(ctx)
	if err != nil {
		return nil, err
	}
	return s.ConnectAs(ctx, t.ConnConfig)
}

// ConnectAs is Connect with another configuration, such as an administrator's.
func (s Server) ConnectAs(ctx context.Context, cfg *pgx.ConnConfig) (*pgx.Conn, error) {
	return s.To(cfg).Reuse(ctx, s.Way, "SQL")
}

// ConnectToAnyHost is Connect, but tries the other hosts if the chosen one fails. The caller must check which server it has reached.
func (s Server) ConnectToAnyHost(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := s.DSN()
	if err != nil {
		return nil, err
	}
	return s.ConnectAs(ctx, s.choiceFor(cfg).AnyHost(cfg))
}

// With calls do with a connection of Connect. It is meant for autocommit statements.
// A Command may use the connection again, unless do fails or calls ForbidReuse.
func (s Server) With(ctx context.Context, do func(*pgx.Conn) error) error {
	conn, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer Release(conn)
	if err = do(conn); err != nil {
		ForbidReuse(conn)
	}
	return err
}

// Adopt makes the server of conn that of the entry. It fails with ErrOtherServer if another one was chosen.
func (s Server) Adopt(ctx context.Context, conn *pgx.Conn, server Timeline) error {
	cfg, err := s.DSN()
	if err != nil {
		return err
	}
	choice := s.choiceFor(cfg)
	if !choice.Chosen().Primary { // one answers now
		choice.Spare(conn.PgConn())
		choice.Doubt()
		if _, err := s.Target(ctx); err != nil {
			return err
		}
	}
	chosen := choice.Chosen()
	isOtherPrimary := chosen.Primary && chosen.Timeline != server
	isOtherFullHost := chosen.IsBusy() && chosen.Host != HostOf(conn.PgConn())
	if isOtherPrimary || isOtherFullHost {
		return ErrOtherServer
	}
	choice.Reached(conn.PgConn(), server)
	return nil
}

// Choice returns the entry's choice of a host. If the DSN cannot be read, it returns one that no connection uses.
func (s Server) Choice() *Choice {
	cfg, err := s.DSN()
	if err != nil { // each connection reports that
		return new(Choice)
	}
	return s.choiceFor(cfg)
}

func (s Server) choiceFor(cfg *pgx.ConnConfig) *Choice {
	return s.Process.choiceOf(s.Entry, s.DSNFile, cfg)
}

// Look asks the hosts of a DSN that has several. Otherwise it returns nil.
func (s Server) Look(ctx context.Context) Answers {
	all, err := s.AllHosts()
	if err != nil || !HasSeveral(all.ConnConfig) {
		return nil
	}
	return s.choiceFor(all.ConnConfig).Recall(all.Look(ctx))
}
