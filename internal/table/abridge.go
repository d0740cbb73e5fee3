package table

import (
	"bufio"
	"encoding/binary"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/lib/pg"
)

// Large says what is read of a row that is too large for memory.
type Large struct {
	Row   int // a row of more bytes is abridged; 0: none is
	Value int // the bytes that each value of such a row keeps
}

// Abridger stands between a connection and its client, and shortens large rows while they arrive. The client would
// first read a row whole, and a query for the size of a jsonb value would print it a second time. Set its fields for
// the duration of a query.
//
// A shortened row has one more value than the query has columns: see CutOf.
type Abridger struct {
	Large
	Heads int // how many values identify a row; they are not part of its checksum
}

// Configure returns a copy of a Target whose connections pass the Abridger.
func (a *Abridger) Configure(to pg.Target) pg.Target {
	cfg := to.Copy()
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return to.BuildFrontend(&abridged{Abridger: a, from: bufio.NewReaderSize(r, 32<<10)}, w)
	}
	return cfg
}

// abridged reads the messages of one connection.
type abridged struct {
	*Abridger
	from  *bufio.Reader
	pass  int    // the bytes of the present message that are still to be passed on
	short []byte // the part of a shortened row that is still to be passed on
}

// The parts of a message of Postgres' protocol: a type, and a length that includes itself.
const (
	messageHeader = 1 + lengthBytes
	lengthBytes   = 4
	dataRow       = 'D'
	nullLength    = math.MaxUint32
)

func (a *abridged) Read(p []byte) (n int, err error) {
	if a.pass == 0 && len(a.short) == 0 {
		if err := a.next(); err != nil {
			return 0, err
		}
	}
	if len(a.short) > 0 {
		n = copy(p, a.short)
		a.short = a.short[n:]
		if len(a.short) == 0 {
			a.short = nil
		}
		return n, nil
	}
	n, err = a.from.Read(p[:min(len(p), a.pass)])
	a.pass -= n
	return n, err
}

// next looks at the next message, and sets either pass or short.
func (a *abridged) next() error {
	header, err := a.from.Peek(messageHeader)
	if err != nil {
		return err
	}
	length := int(binary.BigEndian.Uint32(header[1:]))
	if header[0] != dataRow || a.Row == 0 || length <= a.Row {
		a.pass = 1 + length
		return nil
	}
	a.short, err = a.shorten()
	return err
}

// shorten reads a DataRow, and returns the message that replaces it.
func (a *abridged) shorten() ([]byte, error) {
	row, err := a.take(nil, messageHeader+2)
	if err != nil {
		return nil, err
	}
	values := binary.BigEndian.Uint16(row[messageHeader:])
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	omitted := []byte{}
	for i := range int(values) {
		if i == a.Heads {
			sum.Reset()
		}
		if row, err = a.take(row, lengthBytes); err != nil {
			return nil, err
		}
		start := len(row)
		rest := 0
		if length := binary.BigEndian.Uint32(row[start-lengthBytes:]); length != nullLength {
			kept := min(int(length), a.Value)
			rest = int(length) - kept
			binary.BigEndian.PutUint32(row[start-lengthBytes:], uint32(kept))
			if row, err = a.take(row, kept); err != nil {
				return nil, err
			}
		}
		_, _ = sum.Write(row[start:]) // a hash has no errors
		if _, err := io.CopyN(sum, a.from, int64(rest)); err != nil {
			return nil, err
		}
		omitted = binary.BigEndian.AppendUint32(omitted, uint32(rest))
	}
	note := binary.BigEndian.AppendUint32(omitted, sum.Sum32())
	row = append(binary.BigEndian.AppendUint32(row, uint32(len(note))), note...)
	binary.BigEndian.PutUint32(row[1:], uint32(len(row)-1))
	binary.BigEndian.PutUint16(row[messageHeader:], values+1)
	return row, nil
}

// take appends the next n bytes to row.
func (a *abridged) take(row []byte, n int) ([]byte, error) {
	row = slices.Grow(row, n)[:len(row)+n]
	_, err := io.ReadFull(a.from, row[len(row)-n:])
	return row, err
}

// Cut is what an Abridger has taken from a row.
type Cut struct {
	Omitted []int  // the bytes that each value has lost
	Sum     uint32 // the CRC-32C of the whole values, so that the row has the name that it would have uncut
}

// CutOf separates the values of a row from the Abridger's note. It returns no cut if all values are whole.
func CutOf(row [][]byte, columns int) ([][]byte, *Cut) {
	if len(row) == columns {
		return row, nil
	}
	note := row[columns]
	c := &Cut{Sum: binary.BigEndian.Uint32(note[lengthBytes*columns:])}
	for i := range columns {
		c.Omitted = append(c.Omitted, int(binary.BigEndian.Uint32(note[lengthBytes*i:])))
	}
	if slices.Max(c.Omitted) == 0 {
		c = nil
	}
	return row[:columns], c
}
