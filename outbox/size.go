package outbox

import (
	"bytes"
	"encoding/base64"
	"errors"
	"regexp"
	"strings"
)

// sizeWithoutPayload returns the bytes that the rest of a row takes in its record. With a format, it errs on the large side.
func (w *Writer) sizeWithoutPayload(row []any) (size int) {
	formatted := w.cfg.Format != "" && w.cfg.Format != "payload"
	if formatted {
		size = 1024 // names of attributes, time, source and media type
	}
	for i, value := range row {
		text, _ := value.(string)
		if i != roleAggregateType && i != rolePayload {
			size += len(text)
			if formatted {
				size += escapedSize(text)
			}
		}
	}
	return size
}

func (w *Writer) payloadSize(payload []byte) int {
	switch {
	case w.cfg.Format != "envelope" && w.cfg.Format != "cloudevents_structured":
	case w.cfg.Binary:
		return base64.StdEncoding.EncodedLen(len(payload))
	case w.cfg.Text, w.table == "": // the payload of a logical message is text to walferry
		return escapedSize(string(payload))
	}
	return len(payload)
}

// escapedSize returns the length of a text inside a JSON string.
func escapedSize(text string) int {
	size := len(text)
	for _, c := range []byte(text) {
		if c == '"' || c == '\\' {
			size++
		} else if c < ' ' {
			size += len("u0000")
		}
	}
	return size
}

// mayOutgrow reports whether a record could be too large if its column is jsonb, which adds a space to each comma and colon, and writes
// exponents as digits. Only then is Postgres asked to measure it.
func (w *Writer) mayOutgrow(row []any) bool {
	payload, _ := row[rolePayload].([]byte)
	spaces := bytes.Count(payload, []byte(",")) + bytes.Count(payload, []byte(":")) // at most: some are in strings
	size := w.sizeWithoutPayload(row) + len(payload) + spaces
	return size > w.cfg.MaxRecord || mayHaveExponent(payload, 'e') || mayHaveExponent(payload, 'E')
}

// mayHaveExponent reports whether the letter stands in JSON as it does in the number 1e5. That may be inside a string.
func mayHaveExponent(payload []byte, letter byte) bool {
	for {
		i := bytes.IndexByte(payload, letter)
		if i < 0 {
			return false
		}
		afterDigit := i > 0 && '0' <= payload[i-1] && payload[i-1] <= '9'
		payload = payload[i+1:]
		if !afterDigit {
			continue
		}
		rest := bytes.TrimLeft(payload, "+-0123456789")
		endsValue := len(rest) == 0 || strings.IndexByte(",]} \t\r\n", rest[0]) >= 0 // a UUID goes on, or ends with a quote
		if endsValue {
			return true
		}
	}
}

// asJSONB begins the text with which the statement that measures fails.
const asJSONB = "as jsonb, the record has "

var tooLarge = regexp.MustCompile(asJSONB + `\d+ bytes, Config.MaxRecord allows \d+`)

// redactedError has another text than its cause.
type redactedError struct {
	text  string
	cause error
}

func (e redactedError) Error() string { return e.text }
func (e redactedError) Unwrap() error { return e.cause }

// redact replaces the text of the errors in which Postgres quotes a value: class 22, except a value that is too long.
func redact(err error) error {
	var refused interface{ SQLState() string }
	if !errors.As(err, &refused) || !strings.HasPrefix(refused.SQLState(), "22") || refused.SQLState() == "22001" {
		return err
	}
	if text := tooLarge.FindString(err.Error()); text != "" {
		return redactedError{text, err}
	}
	return redactedError{"a value does not fit the type of its column (SQLSTATE " + refused.SQLState() + ")", err}
}
