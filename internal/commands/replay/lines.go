package replay

import (
	"bytes"
	"encoding/json"
	"io"
)

// namingWriter adds the field database to each line of JSON that passes it.
type namingWriter struct {
	out     io.Writer
	opening []byte // replaces the brace that begins a line
	inLine  bool   // the last Write has ended inside a line
	buffer  []byte
}

func newNamingWriter(out io.Writer, database string) *namingWriter {
	name, _ := json.Marshal(database) // marshaling a string cannot fail
	return &namingWriter{out: out, opening: []byte(`{"database":` + string(name) + `,`)}
}

// Write implements io.Writer.
func (w *namingWriter) Write(p []byte) (int, error) {
	w.buffer = w.buffer[:0]
	for line := range bytes.Lines(p) {
		ends := line[len(line)-1] == '\n'
		if !w.inLine {
			w.buffer = append(w.buffer, w.opening...)
			line = line[1:]
		}
		w.buffer = append(w.buffer, line...)
		w.inLine = !ends
	}

	if _, err := w.out.Write(w.buffer); err != nil {
		return 0, err
	}
	return len(p), nil
}
