package poll

import (
	"bytes"
	"io"
	"testing"
	"testing/iotest"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/table"
)

// FuzzAbridger checks that a row keeps its name and its size, whether it is shortened or not, and that the next message is untouched.
func FuzzAbridger(f *testing.F) {
	f.Add([]byte("id"), bytes.Repeat([]byte("payload"), 2000), uint8(30), uint8(8))
	f.Add([]byte{}, []byte("small"), uint8(200), uint8(8))
	f.Add([]byte("0123456789"), []byte("0123456789"), uint8(1), uint8(10))
	f.Fuzz(func(t *testing.T, id, payload []byte, maxRow, maxValue uint8) {
		const heads = 2
		whole := [][]byte{[]byte("7"), []byte("9"), append([]byte{}, id...), nil, append([]byte{}, payload...)}
		stream, _ := (&pgproto3.DataRow{Values: whole}).Encode(nil)
		stream, _ = (&pgproto3.ReadyForQuery{TxStatus: 'I'}).Encode(stream)
		a := &table.Abridger{Large: table.Large{Row: int(maxRow), Value: int(maxValue) + 1}, Heads: heads}
		cfg := a.Configure(pg.To(&pgx.ConnConfig{Config: pgconn.Config{BuildFrontend: pgproto3.NewFrontend}}))
		client := cfg.BuildFrontend(iotest.HalfReader(bytes.NewReader(stream)), io.Discard)
		message, err := client.Receive()
		if err != nil {
			t.Fatal(err)
		}
		values, cut := table.CutOf(message.(*pgproto3.DataRow).Values, len(whole))
		for i, value := range values {
			size := len(value)
			if cut != nil {
				size += cut.Omitted[i]
			}
			if size != len(whole[i]) || !bytes.HasPrefix(whole[i], value) || (value == nil) != (whole[i] == nil) || cut != nil && len(value) > a.Value {
				t.Errorf("value %d: got %q of %d bytes, want the beginning of %q", i, value, size, whole[i])
			}
		}
		var row rowID
		if got, want := row.name(values[heads:], cut, 1), row.name(whole[heads:], nil, 1); got != want {
			t.Errorf("got the name %d, want %d", got, want)
		}
		if message, err = client.Receive(); err != nil || message.(*pgproto3.ReadyForQuery).TxStatus != 'I' {
			t.Errorf("got %v and %v after the row", message, err)
		}
	})
}
