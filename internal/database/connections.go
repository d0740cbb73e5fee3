package database

import (
	"slices"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
)

// Connections counts connections to Postgres. It includes walsenders, which older minor versions count against the limit of a role.
// It leaves out a catch-up, which takes only connections that are free.
type Connections struct {
	Rest    int // of a leader between its tasks
	Peak    int // of a leader whose tasks all run at once
	Standby int // of an instance that waits
}

// commandConnections is what a command adds. `walferry prune` needs one more, but the leader's audit gives way to it.
const commandConnections = 3

// Limit returns how many connections Postgres must allow for a leader, a standby and a command.
func (c Connections) Limit() int { return c.Peak + c.Standby + commandConnections }

// Plus returns the sum of c and other.
func (c Connections) Plus(other Connections) Connections {
	return Connections{Rest: c.Rest + other.Rest, Peak: c.Peak + other.Peak, Standby: c.Standby + other.Standby}
}

// Connections returns the connections that `walferry run` opens for db: with its dsn, and with state.dsn.
func (db DB) Connections() (own, elsewhere Connections) {
	own.Rest = db.sessionConnections()
	own.Peak = own.Rest + db.taskConnections()
	own.Standby = 2 // one waits for the source, and one is the guard's
	if _, inPostgres := db.Store.(state.Tables); !inPostgres {
		return own, elsewhere
	}
	// Each instance follows the store on one connection, which also stores dead letters. The leader has another for checkpoints, and at times
	// one that reads the dead letters.
	store := Connections{Rest: 2, Peak: 3, Standby: 1}
	if !db.State.Elsewhere() {
		return own.Plus(store), elsewhere
	}
	store.Peak += 2 // the reads that taskConnections counts
	return own, store
}

// sessionConnections returns how many connections the source holds while it publishes.
func (db DB) sessionConnections() int {
	switch {
	case !db.ReadsTables:
		return 2 // the walsender, and the watch of the slot
	case db.Database.Poll.Notify == "":
		return 3 // the reader, the writer of the progress, and the guard
	}
	return 4 // also the listener
}

// taskConnections returns how many connections the tasks beside a session may have at one time.
func (db DB) taskConnections() int {
	// Each of these includes one connection for a short read, such as that of the store or of the server's timelines.
	const (
		check  = 2 // before a session or a reload, or of the guard
		upkeep = 3 // the audit, keep and the release of rows to other readers, which take turns
	)
	n := check + upkeep
	if db.Database.Audit {
		n++ // its lock
	}
	if db.Database.RetentionSlot() != "" {
		n++
	}
	if looksUpRows := !db.ReadsTables && slices.ContainsFunc(db.Database.Sources(), hasClaimChecks); looksUpRows {
		n++
	}
	return n
}

func hasClaimChecks(r *config.Routing) bool {
	return r.OnPoisonKind[string(route.TooLarge)] == config.ClaimCheck
}
