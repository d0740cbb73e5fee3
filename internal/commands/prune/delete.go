package prune

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// staying counts the rows that stay for another reason than being young.
type staying struct {
	kept kept

	// undated counts the rows whose time column does not tell their age.
	undated int64

	// notDeleted counts the rows that a DELETE has chosen and not deleted, for example because of a trigger.
	notDeleted int64
}

func (s *staying) add(more staying) {
	for decision, rows := range more.kept {
		s.kept[decision] += rows
	}
	s.undated += more.undated
	s.notDeleted += more.notDeleted
}

// deleteRows deletes the old rows that delivery.Decide releases, in one transaction for each step.
func (t *pruner) deleteRows(ctx context.Context, l leaf) error {
	if l.Pages == 0 {
		return nil
	}
	if t.dryRun {
		if err := t.checkRights(ctx, l); err != nil {
			return err
		}
	}
	began := time.Now()
	return t.eachStep(ctx, l, func(from string) error {
		deleted, stay, err := t.commitStep(ctx, l, from)
		t.staying.add(stay)
		if err != nil {
			return err
		}
		t.deleted += deleted.Rows
		t.audit.Subtract(deleted)
		if t.background { // it rests for as long as it has worked
			t.rests.Rest(ctx, time.Since(began))
		}
		began = time.Now()
		return nil
	})
}

// checkRights fails if the role could not delete the rows of a leaf. EXPLAIN checks that, and runs nothing.
func (t *pruner) checkRights(ctx context.Context, l leaf) error {
	return t.transact(ctx, func(pgx.Tx) error {
		return searchpath.Exec(ctx, t.conn, "explain delete "+l.fromStep(0)+" and "+t.age.Old+" and "+t.belowHorizon)
	})
}

// commitStep runs a step in a transaction, and repeats it if another reader has withdrawn its release meanwhile.
func (t *pruner) commitStep(ctx context.Context, l leaf, from string) (audit.Removal, staying, error) {
	for {
		var deleted audit.Removal
		var stay staying
		err := t.transact(ctx, func(tx pgx.Tx) (err error) {
			deleted, stay, err = t.step(ctx, l, from)
			if err != nil || deleted.Rows == 0 {
				return err
			}
			return t.others.checkReleases(ctx, tx)
		})
		if !errors.Is(err, errWithdrawn) {
			return deleted, stay, err
		}
	}
}

// step judges the old rows of a FROM clause, and deletes by ctid the rows that may be deleted. It must run in a
// transaction, whose table lock prevents a rewrite between the read and the DELETE.
func (t *pruner) step(ctx context.Context, l leaf, from string) (deleted audit.Removal, stay staying, err error) {
	count := fmt.Sprintf(`/* walferry:left */ select count(*) filter (where (%s) is not true) as undated,
		count(*) filter (where %s and not %s) as not_passed %s`, t.age.Dated, t.age.Old, t.passed(l), from)
	if err := searchpath.QueryRow(ctx, t.conn, count).Scan(&stay.undated, &stay.kept[delivery.IsNotPassed]); err != nil {
		return deleted, staying{}, err
	}

	oldAndPassed := " and " + asFilter(t.age.Old+" and "+t.passed(l))
	var places []string
	err = t.eachRow(ctx, from+oldAndPassed, func(r *row) error {
		decision, err := t.decide(r)
		if decision == delivery.Done {
			places = append(places, r.ctid)
		} else {
			stay.kept[decision]++
		}
		return err
	})
	chosen := int64(len(places))
	if err != nil || chosen == 0 {
		return deleted, stay, err
	}

	// The subquery hides the length of the array from the planner, which then chooses a scan by ctid.
	ctids := `(select '{"` + strings.Join(places, `","`) + `"}'::tid[])::tid[]`
	// The DELETE repeats the condition, because a new row may have taken the place of a chosen row. Such a row is not
	// below the horizon.
	sql := `/* walferry:prune */ delete from only ` + l.Name + ` as t where ctid = any(` + ctids + `)` + oldAndPassed
	err = t.guard.Run(ctx, t.conn, l.removal(cascades.Delete), func() (_ int64, err error) {
		if t.dryRun {
			deleted.Rows = chosen
			return 0, nil
		}
		if err := t.others.announce(ctx, readers.Removed{Rows: chosen}); err != nil {
			return 0, err
		}
		deleted, err = t.delete(ctx, sql)
		return deleted.Rows, err
	})
	if err != nil {
		return audit.Removal{}, stay, err
	}
	stay.notDeleted = chosen - deleted.Rows
	return deleted, stay, nil
}
