package event

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// headerTable names the entry and the table of a tenant's event with a serial ID.
const headerTable = "walferry-table"

// inboxKey calls read only for a serial ID. Inboxes store the result, so its form must never change.
func inboxKey(rawID string, read func() Event) string {
	id := string(scalar([]byte(rawID), true))
	if id == "" {
		return ""
	}
	if !isWholeNumber(id) {
		return rawID
	}
	e := read()
	if e.ClaimCheck != nil {
		e.Data = []byte(e.ClaimCheck.Schema + "." + e.ClaimCheck.Table)
	}

	withoutTable := contentHash("", e)
	if table := e.Headers[headerTable]; table != "" {
		return fmt.Sprintf("%s#h%x#w%x", rawID, contentHash(table+"\x00", e), withoutTable)
	}
	return fmt.Sprintf("%s#h%x", rawID, withoutTable)
}

// contentHash has 64 bits. That is enough, because only events with the same ID are compared.
func contentHash(prefix string, e Event) []byte {
	hash := sha256.New()
	hash.Write(fmt.Appendf(nil, "%s%s\x00%s\x00", prefix, e.Key, e.Type))
	hash.Write(e.Data)
	return hash.Sum(nil)[:8]
}

func isWholeNumber(id string) bool {
	digits := strings.TrimPrefix(id, "-")
	return digits != "" && strings.TrimLeft(digits, "0123456789") == ""
}
