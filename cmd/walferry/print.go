package main

import (
	"encoding/json"
	"io"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/lib/quote"
)

// printf is how commands print; the linter forbids fmt.Fprint here. Line breaks and tabs belong in the format: in arguments, all control
// characters are escaped, because users choose the names of schemas, tables and topics.
func printf(w io.Writer, format string, args ...any) { printRaw(w, quote.Sprintf(format, args...)) }

// printRaw prints text that is quoted already, such as SQL or YAML.
func printRaw(w io.Writer, text string) {
	_, _ = io.WriteString(w, text) // a terminal that went away is not worth an exit code
}

// printJSON prints v with indentation.
func printJSON(w io.Writer, v any) error {
	encoder := jsonEncoder(w)
	encoder.SetIndent("", "  ")
	return encoder.Encode(v)
}

func jsonEncoder(w io.Writer) *json.Encoder { return json.NewEncoder(rewriter{w, quote.JSON}) }

// rewriter changes the text of each Write.
type rewriter struct {
	w       io.Writer
	rewrite func(string) string
}

// Write implements io.Writer.
func (r rewriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(r.w, r.rewrite(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// quoteMessage escapes the message of a log line. zerolog.ConsoleWriter quotes only the other fields.
func quoteMessage(fields map[string]any) error {
	if message, ok := fields[zerolog.MessageFieldName].(string); ok {
		fields[zerolog.MessageFieldName] = quote.Text(message)
	}
	return nil
}
