package poll

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Proof implements source.Source.
func (s Source) Proof(ctx context.Context) (source.Proof, error) {
	conn, err := s.db.Connect(ctx)
	if err != nil {
		return source.Proof{}, err
	}
	defer closeConn(ctx, conn)
	r, values, err := s.db.Look(ctx, conn)
	if err != nil {
		return source.Proof{Rows: &source.RowProof{Problem: err}, Polled: true}, nil
	}
	return s.db.ProofOf(&r, values), nil
}

// ProofAfter implements source.Source. The values must match the Record, so it reads both.
func (s Source) ProofAfter(ctx context.Context, _ state.Values, _ string) (source.Proof, error) {
	return s.Proof(ctx)
}

// ProofOf is Proof for a database whose tables are described, and whose record has passed Check.
func (d *Database) ProofOf(r *Record, values state.Values) source.Proof {
	rows := &source.RowProof{Doubted: r.Doubt != "", Tables: map[string]source.TableProof{}}
	for i := range d.Tables {
		t := &d.Tables[i]
		rows.ID, rows.SystemID = r.ID+"/"+t.SystemID+r.Doubt, t.SystemID
		rows.Tables[t.Name()] = source.TableProof{OID: t.OID, Class: t.At(r.Places[t.Name()]).Class(), Marks: t.Progress.Marks(), HoldsBack: t.holdsBack}
	}
	return source.Proof{Values: values, Rows: rows, Polled: true}
}

// Passed implements source.Source.
func (Source) Passed(state.Values) (*checkpoint.Checkpoint, error) {
	return &checkpoint.Checkpoint{}, nil
}

// ReadServer implements source.Source.
func (Source) ReadServer(ctx context.Context, conn *pgx.Conn) (replication.Server, error) {
	return ReadServer(ctx, conn)
}
