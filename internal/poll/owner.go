package poll

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// Owns implements source.Source. The evidence is the progress copy.
func (s Source) Owns(ctx context.Context, conn *pgx.Conn, values state.Values) (bool, error) {
	w := s.db.progressCopy(values)
	if w.Record == "" {
		return false, nil
	}
	switch r, err := s.db.Entry.Find(ctx, conn); {
	case err != nil:
		return false, err
	case r == nil || r.ID != w.Record:
		return false, &source.ForeignError{Reason: "they are of another polled database, or of a schema walferry_poll that was dropped"}
	case r.Writes < w.Writes:
		return false, &source.ForeignError{Reason: "they are ahead of this database, which was restored or is a copy"}
	}
	return true, nil
}

// Writer implements source.Source. It is the ID of the Record that the values are about.
func (s Source) Writer(values state.Values) string {
	return cmp.Or(s.db.progressCopy(values).Record, "unknown")
}
