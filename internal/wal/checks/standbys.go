package checks

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// hostTimeout limits the check of one host, so that one which hangs leaves time for the other checks.
const hostTimeout = 3 * time.Second

// host is a server of the DSN, with the slots of one entry.
type host struct {
	address   string // host:port
	err       error  // why it could not be checked
	standby   bool
	syncs     bool // sync_replication_slots is on
	events    slotCopy
	retention slotCopy
}

// slotCopy is a slot as one server has it.
type slotCopy struct {
	replication.Failover
	name string
	lack string // why the server could not stream from it after a promotion, or ""
}

// FailoverRisks checks the standby servers in the DSN of a database whose slot should have copies. For the host:port of each
// one that answers, it returns why its promotion would be unsafe, or "".
//
// Postgres copies a slot that has failover. On every version, slot_without_failover says that a tool copies it instead.
func FailoverRisks(ctx context.Context, db database.DB) (map[string]string, error) {
	if db.Database.Polls() {
		return nil, nil
	}
	cfg, err := db.PG.AllHosts()
	if err != nil {
		return nil, err
	}
	risks := map[string]string{}
	expectsCopies := db.Database.SlotWithoutFailover
	for _, h := range readHosts(ctx, cfg, &db.Database) {
		switch {
		case h.err != nil:
		case h.standby:
			risks[h.address] = h.risk()
		case h.events.On:
			expectsCopies = true
		}
	}
	if !expectsCopies {
		return nil, nil
	}
	return risks, nil
}

// readHosts reads each host of a DSN that has several.
func readHosts(ctx context.Context, all pg.Target, db *config.Database) []host {
	configs := config.EachHost(all.ConnConfig)
	if len(configs) < 2 {
		return nil
	}
	return wait.Each(configs, func(cfg *pgx.ConnConfig) host {
		h := host{address: net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port)))}
		h.err = h.read(ctx, all.With(cfg), db)
		return h
	})
}

func (h *host) read(ctx context.Context, cfg pg.Target, db *config.Database) error {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	conn, err := cfg.Connect(ctx, pg.Session)
	if err != nil {
		return err
	}
	defer pg.Disconnect(ctx, conn)
	var databaseName string
	err = conn.QueryRow(ctx, `/* walferry:host */ select pg_is_in_recovery(), current_database()::text,
		current_setting('sync_replication_slots', true) is not distinct from 'on'`).Scan(&h.standby, &databaseName, &h.syncs)
	if err != nil {
		return err
	}
	if h.events, err = readCopy(ctx, conn, db.Slot, databaseName); err != nil {
		return err
	}
	h.retention, err = readCopy(ctx, conn, db.RetentionName(), databaseName)
	return err
}

func readCopy(ctx context.Context, conn *pgx.Conn, name, databaseName string) (slotCopy, error) {
	found := slotCopy{name: name}
	slot, err := replication.ReadSlot(ctx, conn, name)
	if err == nil {
		found.Failover, err = replication.ReadFailover(ctx, conn, name)
	}
	switch {
	case errors.Is(err, replication.ErrNoSlot):
		found.lack = "lacks slot " + name
	case err != nil:
		return found, err
	case found.Temporary:
		found.lack = "has only a pending copy of slot " + name
	default:
		if unusable := slot.Check(databaseName); unusable != nil {
			found.lack = "has a useless copy: " + unusable.Error()
		}
	}
	return found, nil
}

// leftovers returns the slots that a standby server has kept from its time as the primary. Postgres copies no slot
// while it finds such a name taken.
func (h *host) leftovers() (names []string) {
	for _, slot := range []slotCopy{h.events, h.retention} {
		if slot.On && !slot.Synced {
			names = append(names, slot.name)
		}
	}
	return names
}

// risk says why the promotion of a standby server would be unsafe, or returns "".
func (h *host) risk() string {
	if names := h.leftovers(); len(names) > 0 {
		return plural.Sprintf("has %d slot{|s} from its time as the primary: ", len(names)) + strings.Join(names, ", ")
	}
	return h.events.lack
}
