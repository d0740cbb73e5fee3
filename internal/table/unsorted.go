package table

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"
)

// A sorted read of a whole table writes its keys to the server's disk, and fetches each row singly.
// Callers that do not publish the rows can avoid that with Unsorted or Ranked.

// sorting says what a caller of ReadAll needs of the order of the rows. Of several queries, the first decides.
type sorting int

const (
	sorted sorting = iota
	ranked
	unsorted
)

// Unsorted returns queries whose rows ReadAll visits in any order.
func Unsorted(queries []Query) []Query { return withSorting(queries, unsorted) }

// Ranked is Unsorted for a caller that orders the rows itself, by RankOf. Postgres still sorts the rows of several
// tables, and those whose order column is neither an integer nor a time.
func Ranked(queries []Query) []Query {
	if len(queries) > 1 {
		return queries
	}
	return withSorting(queries, ranked)
}

func withSorting(queries []Query, how sorting) []Query {
	queries = slices.Clone(queries)
	for i := range queries {
		queries[i].sorting = how
	}
	return queries
}

// Rank orders the rows of one call of ReadAll as Snapshot.Order describes: compare its bytes, then Row.TableOID, and
// then Row.Tuple. Its first eight bytes are never all zero.
//
// It is the value of the order column, the commit time or else the xmin, and the cmin. If Postgres has sorted the
// rows, it is only the ordinal of the row.
type Rank [8 + 8 + 4]byte

// RankOf returns the Rank of a row. It means nothing if the queries are Unsorted.
func RankOf(row *Row) Rank { return row.rank }

// rankSQL returns an SQL expression for parseRank, or "" if the type of q's order column has none.
func (s *Snapshot) rankSQL(q Query, orderType uint32) string {
	value := column(q.OrderColumn)
	switch orderType {
	case 0, pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID: // 0: there is no order column, so that the value is NULL
		value = "int8send(" + value + "::bigint)"
	case pgtype.TimestamptzOID:
		value = "pg_catalog.timestamptz_send(" + value + ")"
	case pgtype.TimestampOID:
		value = "pg_catalog.timestamp_send(" + value + ")"
	case pgtype.DateOID:
		value = "pg_catalog.date_send(" + value + ") || int4send(0)"
	default:
		return ""
	}
	written := s.xminSQL()
	if s.CommitTimes { // as in orderKeys, rows without a commit time come first: an ID is far below a time in microseconds
		written = "coalesce(" + commitMicros + ", " + written + ")"
	}
	null := int64(math.MaxInt64)
	if q.Inferred {
		null = -null
	}
	return fmt.Sprintf("encode(coalesce(%s, int8send(%d)) || int8send(%s) || cidsend(t.cmin), 'hex')", value, null, written)
}

// rankDigits is the length of a value of rankSQL.
const rankDigits = 2 * len(Rank{})

// parseRank returns the Rank for a value of rankSQL. If that is NULL, it uses the ordinal, which begins at 1.
func parseRank(digits []byte, ordinal uint64) (rank Rank, err error) {
	if digits == nil {
		binary.BigEndian.PutUint64(rank[:], ordinal)
		return rank, nil
	}
	if len(digits) != rankDigits {
		return rank, fmt.Errorf("a row's rank has %d digits", len(digits))
	}
	_, err = hex.Decode(rank[:], digits)
	const signBit = 1 << 63 // with this bit inverted, signed numbers sort as their bytes do
	binary.BigEndian.PutUint64(rank[:], max(binary.BigEndian.Uint64(rank[:])^signBit, 1))
	return rank, err
}
