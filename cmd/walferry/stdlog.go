package main

import (
	"bytes"
	"io"
)

// unquoted is the output of Go's standard logger, which only net/http uses. That quotes what a server has sent on an idle connection, which may
// be secret, so each message ends before its first quotation.
type unquoted struct{ io.Writer }

func (w unquoted) Write(message []byte) (int, error) {
	before, _, quotes := bytes.Cut(message, []byte(`"`))
	if !quotes {
		return w.Writer.Write(message)
	}
	_, err := io.WriteString(w.Writer, string(before)+"(not shown)\n")
	return len(message), err
}
