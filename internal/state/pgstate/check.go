package pgstate

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/lib/finding"
)

// Check implements state.Store.
func (s Store) Check(ctx context.Context, systemID string, _ finding.Broker) (found finding.Store) {
	const name, why = "state", "walferry cannot move on until it has stored its progress and its dead letters"
	l := s.link()
	defer l.Close()
	var beside, synced bool
	var publications string
	err := l.query(ctx, `select system_identifier::text = $1, current_setting('fsync')::bool,
			(select coalesce(string_agg(quote_ident(pubname), ', '), '') from pg_catalog.pg_publication where puballtables)
		from pg_control_system()`, []any{systemID}, []any{&beside, &synced, &publications}, nil)
	if err == nil {
		err = l.checkRights(ctx)
	}
	switch {
	case errors.Is(err, errNoTables):
		found.Lacks(name, err.Error(), why)
		return found
	case err != nil:
		found.Fail(name, why, err, "start the server, or correct its address")
		found.Unreadable = s.Place()
		return found
	default:
		found.OK(name, "%s has version %d, and role %s may write to it", s.Place(), version, l.role)
	}
	if !synced {
		found.Add(finding.Note, name, "its server runs with fsync off", "a crash of that machine may lose checkpoints and dead letters")
	}
	if publications != "" {
		found.Add(finding.Note, name, "its tables are in "+publications+", which is FOR ALL TABLES",
			"walferry ignores their rows. Other subscribers get them, dead letters too, and need the same tables")
	}
	if beside {
		s.checkCopy(&found.List)
	}
	return found
}

// checkCopy says which restores of the server would go unnoticed.
func (s Store) checkCopy(found *finding.List) {
	const name, why = "restore", "a restore takes back slot and checkpoint together, so only the copy of the checkpoint shows it"
	switch c, _, err := s.Copy(); {
	case err != nil:
		found.Fail(name, why, err)
	case s.CopyPath == "":
		found.Add(finding.Note, name, "goes unnoticed if it brings back the slot too, as a disk snapshot does", "the topics may then have events that the database has lost",
			"set state.dsn to another server")
	case c == nil:
		found.Add(finding.Warning, name, s.CopyPath+" does not exist here: a restore or a clone of the server would go unnoticed", why,
			"let `walferry run` write to that directory, or set state.dsn to another server")
	default:
		found.Add(finding.Note, name, "goes unnoticed if "+s.CopyPath+" is restored too, or lost", why)
	}
}
