package poll

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// Owns implements source.Source. The evidence is the witness.
func (d *Database) Owns(ctx context.Context, conn *pgx.Conn, values state.Values) (bool, error) {
	w := d.witness(values)
	if w.Record == "" {
		return false, nil
	}
	switch r, err := Find(ctx, conn, d.Name); {
	case err != nil:
		return false, err
	case r == nil || r.ID != w.Record:
		return false, &source.ForeignError{Reason: "they are of another polled database, or of a schema walferry_poll that was dropped"}
	case r.Writes < w.Writes:
		return false, &source.ForeignError{Reason: "they are ahead of this database, which was restored or is a copy"}
	}
	return true, nil
}
