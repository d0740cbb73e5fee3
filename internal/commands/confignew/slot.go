package confignew

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	"github.com/walferry/walferry/internal/config"
)

// NameAfter names the database and its slot after the Postgres database that db connects to.
func (f *File) NameAfter(db config.Database) {
	conn, err := db.ConnConfig()
	if err != nil { // config.Parse reports an invalid DSN
		return
	}
	database := cmp.Or(conn.Database, conn.User, f.Name)
	f.database = database
	label := regexp.MustCompile(`[^a-z0-9_-]+`).ReplaceAllString(strings.ToLower(database), "-")
	f.Name = label[:min(len(label), maxName)]
	f.slot = slotOf(database)
}

const (
	maxName         = 63
	slotPrefix      = "walferry_"
	retentionSuffix = "_retain"
)

// slotOf returns a slot name that no other database of the server gets, also not for its retention slot. It ends with a hash unless it can
// have the database's name as it is.
func slotOf(database string) string {
	const maxSlot = maxName - len(retentionSuffix)
	slot := slotPrefix + regexp.MustCompile(`[^a-z0-9_]+`).ReplaceAllString(strings.ToLower(database), "_")
	unchanged := slot == slotPrefix+database
	if unchanged && len(slot) <= maxSlot && !strings.HasSuffix(slot, retentionSuffix) {
		return slot
	}
	sum := sha256.Sum256([]byte(database))
	suffix := fmt.Sprintf("_%x", sum[:4])
	return slot[:min(len(slot), maxSlot-len(suffix))] + suffix
}
