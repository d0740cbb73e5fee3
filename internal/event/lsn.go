package event

import (
	"fmt"
	"math/bits"
	"strconv"
	"strings"
)

// LSN is a byte position in the WAL. LSNs are received from the server and compared, never computed. Confirming a computed LSN could skip
// transactions that were never received.
type LSN uint64

// AppendText appends the LSN to b in Postgres notation, as two hexadecimal halves: 16/B374D848.
func (l LSN) AppendText(b []byte) []byte {
	b = append(appendUpperHex(b, uint32(l>>32)), '/')
	return appendUpperHex(b, uint32(l))
}

func (l LSN) String() string { return string(l.AppendText(nil)) }

func appendUpperHex(b []byte, v uint32) []byte {
	for shift := max(bits.Len32(v)-1, 0) &^ 3; shift >= 0; shift -= 4 {
		b = append(b, "0123456789ABCDEF"[v>>shift&15])
	}
	return b
}

// MarshalText implements encoding.TextMarshaler.
func (l LSN) MarshalText() ([]byte, error) { return l.AppendText(nil), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It accepts only the exact form that MarshalText writes, to detect corrupt input.
func (l *LSN) UnmarshalText(text []byte) error {
	lsn, err := ParseLSN(string(text))
	if err != nil || lsn.String() != string(text) {
		return fmt.Errorf("%q is not an LSN as walferry writes it, such as 16/B374D848", text)
	}
	*l = lsn
	return nil
}

// Scan implements sql.Scanner for a pg_lsn.
func (l *LSN) Scan(src any) (err error) {
	*l, err = ParseLSN(fmt.Sprint(src))
	return err
}

// ParseLSN parses an LSN in Postgres notation, such as 16/B374D848, in upper or lower case.
func ParseLSN(text string) (LSN, error) {
	high, low, _ := strings.Cut(text, "/")
	h, errHigh := strconv.ParseUint(high, 16, 32)
	l, errLow := strconv.ParseUint(low, 16, 32)
	if errHigh != nil || errLow != nil {
		return 0, fmt.Errorf("%q is not an LSN such as 16/B374D848", text)
	}
	return LSN(h<<32 | l), nil
}
