package input

import (
	"regexp"
	"strings"

	"github.com/walferry/walferry/internal/event"
)

// headerName matches the name before a header's value, as Kafka's console consumer, kcat and JSON have it.
var headerName = regexp.MustCompile(`^"?[\w.-]+"?\s*[:=]`)

// Position parses the position of an event: the value of the header walferry-position, with or without its name and quotes, in any case.
func Position(text string) (event.Position, bool) {
	parts := strings.Split(strings.Trim(headerName.ReplaceAllString(unquote(text), ""), `" `), "/")
	if len(parts) != 5 {
		at, err := event.ParsePosition(unquote(text)) // the name of a polled event
		return at, err == nil
	}
	lsn, errLSN := event.ParseLSN(parts[2] + "/" + parts[3])
	at, err := event.ParsePosition(parts[0] + "/" + parts[1] + "/" + lsn.String() + "/" + parts[4])
	if errLSN != nil || err != nil {
		return event.Position{}, false
	}
	return at, true
}

// LSN parses an LSN such as 16/B374D848, or a [Position], which stands for the LSN of its commit. For an LSN, only CommitLSN is set.
// 0/0 is refused: it is no place in the WAL.
func LSN(text string) (event.Position, bool) {
	at, ok := Position(text)
	if !ok {
		at.CommitLSN, _ = event.ParseLSN(unquote(text)) // 0 after an error
	}
	return at, at.InWAL()
}
