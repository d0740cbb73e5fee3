package recovery

import (
	"encoding/binary"
	"slices"

	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
)

// A place has the tableoid and the page of a row, and then its number in that page.
const (
	pageBytes  = 4 + 4
	placeBytes = pageBytes + 2
)

// place names a row within a snapshot. Its ordinal would not do: rows are sorted by cmin, which a
// concurrent DELETE overwrites.
type place [placeBytes]byte

func placeOf(row *table.Row) (p place) {
	binary.BigEndian.PutUint32(p[:], row.TableOID)
	binary.BigEndian.PutUint32(p[4:], uint32(row.Tuple>>16))
	binary.BigEndian.PutUint16(p[pageBytes:], uint16(row.Tuple))
	return p
}

func (p place) relation() uint32 { return binary.BigEndian.Uint32(p[:]) }

// tuple returns table.Row.Tuple.
func (p place) tuple() uint64 { return binary.BigEndian.Uint64(p[placeBytes-8:]) & (1<<48 - 1) }

// placeSet is a set of rows that may be larger than memory. Add all rows before the first lookup.
type placeSet struct {
	byPage *spill.Table

	// latest has the page that was last looked up in each partition. The next row is usually there too.
	latest map[uint32]*page
}

// page has the members of a placeSet that are in one page, as sorted values of table.Row.Tuple.
type page struct {
	name   [pageBytes]byte
	tuples []uint64
}

func newPlaceSet() *placeSet {
	return &placeSet{byPage: spill.NewTable(placeBytes, pageBytes), latest: map[uint32]*page{}}
}

func (s *placeSet) add(p place) error { return s.byPage.Add(p[:]) }

func (s *placeSet) has(row *table.Row) (_ bool, err error) {
	p := placeOf(row)
	name := [pageBytes]byte(p[:])
	known := s.latest[row.TableOID]
	if known == nil || known.name != name {
		if known, err = s.load(name); err != nil {
			return false, err
		}
		s.latest[row.TableOID] = known
	}
	_, found := slices.BinarySearch(known.tuples, row.Tuple)
	return found, nil
}

func (s *placeSet) load(name [pageBytes]byte) (*page, error) {
	loaded := &page{name: name}
	for member, err := range s.byPage.Find(loaded.name[:]) {
		if err != nil {
			return nil, err
		}
		loaded.tuples = append(loaded.tuples, place(member).tuple())
	}
	return loaded, nil
}

func (s *placeSet) close() { s.byPage.Close() }
