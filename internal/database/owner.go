package database

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
)

// Two deployments with the same name and the same store use the same keys. A bridge notices that, and does not start. A command that changes
// stored values or dead letters has to ask first.

// CheckSoleOwner fails with a *source.ForeignError if any of the values may be those of another database. Call it before all are deleted.
func CheckSoleOwner(ctx context.Context, db DB, conn *pgx.Conn, values state.Values) error {
	for _, s := range db.Owners {
		if _, err := s.Owns(ctx, conn, values); err != nil {
			return err
		}
	}
	return nil
}

// Requirement is what must be true of its file before a command may continue.
type Requirement int

const (
	// AnyFile refuses nothing.
	AnyFile Requirement = iota
	// OwnDeployment refuses a file that may be meant for another deployment, or that cannot be compared. It is for a command that deletes rows,
	// or records them as delivered. The stored values may be those of a database that this one has replaced, which a repair corrects.
	OwnDeployment
	// OwnValues is for a command that changes stored values or dead letters. If there are values, it refuses the file of another deployment and
	// the values of another database. It also fails if Postgres cannot tell whose they are.
	OwnValues
	// OwnValuesIfKnown is OwnValues for a command that must work while Postgres is down, and that loses no event.
	OwnValuesIfKnown
)

// FileCheck is what CheckFile has found out.
type FileCheck struct {
	Differences configchange.Differences
	// Uncompared is the error of the comparison, or nil.
	Uncompared error
	// Elsewhere says that the file is known to have another destination than the last leader. The broker from which the file reads the
	// deployment's checkpoint is none, whatever its address is.
	Elsewhere bool
	// Undeliverable is not nil if Elsewhere is true, and that leader still leads. It refuses a command that records deliveries.
	Undeliverable error
	// UndeliverableAtRest takes the place of Undeliverable if the caller finds an instance that is paused or halted. It may be nil too.
	UndeliverableAtRest error
	// LikeLeader says that the file is known to publish to the same place as the last leader, and in the same way.
	LikeLeader bool
}

// Warnings returns the lines that a command prints if it continues with the file.
func (c FileCheck) Warnings() (lines []string) {
	if c.Uncompared != nil { // without the cause, which is usually the command's own error too
		return []string{"warning: this file was not compared with the deployment, because Postgres or the store could not be read"}
	}
	for _, d := range c.Differences {
		switch {
		case d.Warns:
			lines = append(lines, d.Sentence())
		case d.Foreign: // its hint is for a person who wants to run a bridge with the file
			lines = append(lines, "warning: "+d.Reason)
		}
	}
	return lines
}

// ownerTimeout is how long a check may take if the command can do without its result.
const ownerTimeout = 5 * time.Second

// CheckFile compares a command's file with the deployment that exists, and fails unless it meets the requirement. It changes nothing.
func CheckFile(ctx context.Context, db DB, required Requirement) (FileCheck, error) {
	var values state.Values
	if required == OwnValues || required == OwnValuesIfKnown {
		var err error
		if values, err = ReadValues(ctx, db); err != nil {
			return FileCheck{Uncompared: err}, err
		}
		if state.Empty(values, db.CheckpointKey()) {
			required = AnyFile
		}
	}
	if required == AnyFile || required == OwnValuesIfKnown {
		limited, cancel := withOwnerTimeout(ctx)
		defer cancel()
		ctx = limited
	}
	conn, err := db.PG.Connect(ctx)
	check := FileCheck{Uncompared: err}
	if err == nil {
		defer pg.Release(conn)
		check = compareFile(ctx, db, conn)
		if check.Uncompared != nil {
			pg.ForbidReuse(conn)
		}
	}
	switch refusal := check.Differences.Foreign(); {
	case required == AnyFile:
		return check, nil
	case refusal != nil:
		return check, refusal
	case required == OwnDeployment:
		return check, check.Uncompared
	}
	if err == nil {
		if err = checkOwner(ctx, db, conn, values); err != nil {
			pg.ForbidReuse(conn)
		}
	}
	if required == OwnValuesIfKnown && !errors.As(err, new(*source.ForeignError)) {
		return check, nil
	}
	return check, explainOwner(db, err)
}

func compareFile(ctx context.Context, db DB, conn *pgx.Conn) FileCheck {
	found, err := db.ReadDeployment(ctx, db, conn)
	if err != nil {
		return FileCheck{Uncompared: err}
	}
	file := FileOf(db)
	check := FileCheck{Differences: configchange.Compare(file, found)}
	if was := found.Recorded; was != nil {
		_, inPostgres := db.Store.(state.Tables)
		hasCheckpoint := found.InStore || file.Polls // a poller's record is always from the file's store
		if hasCheckpoint && !inPostgres {            // one broker may have several addresses
			file.Record.Address = was.Address
		}
		// The other facts are left out, because they may cause warnings for the leader's own file.
		edits := configchange.Compare(file, configchange.Deployment{InStore: true, Recorded: was})
		isEdited := slices.ContainsFunc(edits, func(d configchange.Difference) bool { return d.Effect != configchange.Harmless })
		check.Elsewhere = was.Kind != file.Record.Kind || was.Address != file.Record.Address
		check.LikeLeader = !check.Elsewhere && !isEdited
	}
	if check.Elsewhere {
		check.Undeliverable = configchange.RefuseDelivery(file, found)
		check.UndeliverableAtRest = configchange.RefuseDeliveryAtRest(file, found)
	}
	return check
}

// withOwnerTimeout leaves at least half of the time of ctx to the command's own work.
func withOwnerTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := ownerTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, limit)
}

// ReadValues returns what the store has, or nil without a store.
func ReadValues(ctx context.Context, db DB) (state.Values, error) {
	if store := db.Store; store != nil {
		return store.Read(ctx)
	}
	return nil, nil
}

func checkOwner(ctx context.Context, db DB, conn *pgx.Conn, values state.Values) error {
	if own, err := db.Source().Owns(ctx, conn, values); own || err != nil {
		return err
	}
	return CheckSoleOwner(ctx, db, conn, values)
}

// explainOwner says what it means for a command that the stored values are not known to be this database's. err may be nil.
func explainOwner(db DB, err error) error {
	what := "the values of " + db.CheckpointKey() + " in " + db.Store.Place()
	switch {
	case errors.As(err, new(*source.ForeignError)):
		return &hint.Error{
			Err: err, Reason: "nothing was changed, because " + what + " are not this database's: " + err.Error(),
			Hint: "if another walferry uses them, give this one a `name` of its own. If this database has replaced that one, `walferry doctor` says how to continue",
		}
	case err != nil:
		return fmt.Errorf("ask Postgres whether %s are this database's: %w", what, err)
	}
	return nil
}
