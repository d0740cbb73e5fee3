package pg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
)

// Timeline identifies a history of a cluster. Two promotions may give their timelines the same number.
type Timeline struct {
	SystemID string
	ID       uint32 // 0 if the server does not tell it
}

// Before reports whether both timelines are known and of one cluster, and t has the lower number.
func (t Timeline) Before(other Timeline) bool { return t.Comparable(other) && t.ID < other.ID }

// Comparable reports whether both timelines are known and of one cluster.
func (t Timeline) Comparable(other Timeline) bool {
	return t.SystemID == other.SystemID && t.ID != 0 && other.ID != 0
}

// ReadTimelineID returns the number of a primary's timeline, or 0 if the server refuses the functions of the WAL.
// That refusal would abort a transaction.
func ReadTimelineID(ctx context.Context, conn *pgconn.PgConn) (uint32, error) {
	row, err := readRow(ctx, conn, `/* walferry:timeline */
		select pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8)`)
	if match.FunctionRefused(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the timeline: %w", err)
	}
	id, err := strconv.ParseUint(string(row[0]), 16, 32)
	return uint32(id), err
}

func readRow(ctx context.Context, conn *pgconn.PgConn, sql string) ([][]byte, error) {
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 {
		return nil, errors.New("the server has not answered with one row")
	}
	return results[0].Rows[0], nil
}

// Answer says where a host of a DSN leads.
type Answer struct {
	Host string // host:port, as in the DSN
	Err  error  // if not nil, nothing else is known
	// Primary is false for a standby server, and for a server that target_session_attrs rejects.
	Primary  bool
	Timeline Timeline // of a primary

	started string // when the primary was started, which tells it from a server with the same timeline
	ip      string // "" unless the host's name has several addresses
	full    error  // the Err that Choice.Recall has replaced
}

// IsBusy reports whether a server runs there, but has no free connection.
func (a Answer) IsBusy() bool {
	return match.SQLState(pgerrcode.TooManyConnections)(a.Err) || errors.Is(a.Err, errNoRoom)
}

// Name returns the host, and its address if it has several.
func (a Answer) Name() string {
	if a.ip == "" {
		return a.Host
	}
	return a.Host + " (" + a.ip + ")"
}

// askTimeout limits a connection of a DSN without connect_timeout, and the queries on it.
const askTimeout = 5 * time.Second

func (a *Answer) identify(ctx context.Context, conn *pgconn.PgConn) error {
	row, err := readRow(ctx, conn, `/* walferry:identity */
		select pg_catalog.pg_is_in_recovery(), system_identifier, pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time())
		from pg_catalog.pg_control_system()`)
	if err != nil || string(row[0]) == "t" {
		return err
	}
	id, err := ReadTimelineID(ctx, conn)
	if err != nil {
		return err
	}
	a.Primary = true
	a.Timeline = Timeline{SystemID: string(row[1]), ID: id}
	a.started = string(row[2])
	return nil
}

// Answers are in the order of the hosts.
type Answers []Answer

// Primaries returns the first answer of each primary.
func (all Answers) Primaries() (primaries Answers) {
	for _, a := range all {
		isSameServer := func(b Answer) bool { return a.Timeline == b.Timeline && a.started == b.started }
		if a.Primary && !slices.ContainsFunc(primaries, isSameServer) {
			primaries = append(primaries, a)
		}
	}
	return primaries
}

// TwoPrimaries returns the first two primaries of one cluster, or nil.
func (all Answers) TwoPrimaries() *TwoPrimariesError {
	primaries := all.Primaries()
	for i, a := range primaries {
		for _, b := range primaries[i+1:] {
			switch {
			case b.Timeline.Before(a.Timeline):
				return &TwoPrimariesError{Earlier: b, Later: a}
			case a.Timeline.Comparable(b.Timeline):
				return &TwoPrimariesError{Earlier: a, Later: b}
			}
		}
	}
	return nil
}

// Busy returns the first host without a free connection. It may lead to a primary.
func (all Answers) Busy() (a Answer, found bool) {
	if i := slices.IndexFunc(all, Answer.IsBusy); i >= 0 {
		return all[i], true
	}
	return Answer{}, false
}

// Unrecalled returns the answers as they were before Choice.Recall.
func (all Answers) Unrecalled() Answers {
	given := slices.Clone(all)
	for i, a := range all {
		given[i].Err = cmp.Or(a.Err, a.full)
	}
	return given
}

// Confirm reports whether the host of own still leads to a primary on its timeline.
func (all Answers) Confirm(own Answer) bool {
	return slices.ContainsFunc(all, func(a Answer) bool { return a.Primary && a.Host == own.Host && a.Timeline == own.Timeline })
}

// MovedFrom returns a primary on a later timeline, if no host leads to own any more.
// The host that has led there must have answered or left the DSN, because it may do so still.
func (all Answers) MovedFrom(own Answer) (later Answer, moved bool) {
	ownHostAnswered := slices.ContainsFunc(all, func(a Answer) bool { return a.Host == own.Host && a.Err == nil })
	ownHostIsListed := slices.ContainsFunc(all, func(a Answer) bool { return a.Host == own.Host })
	ownHostFailed := ownHostIsListed && !ownHostAnswered
	mayLeadThere := slices.ContainsFunc(all, func(a Answer) bool {
		return a.Timeline == own.Timeline || a.Host == own.Host && a.IsBusy()
	})
	i := slices.IndexFunc(all, func(a Answer) bool { return own.Timeline.Before(a.Timeline) })
	if ownHostFailed || mayLeadThere || i < 0 {
		return Answer{}, false
	}
	return all[i], true
}

// TwoPrimariesError says that the hosts of a DSN lead to two primaries of one cluster.
type TwoPrimariesError struct {
	Earlier, Later Answer // by the numbers of their timelines, which may be equal
}

func (e *TwoPrimariesError) Error() string {
	return fmt.Sprintf("the DSN reaches two primaries of one cluster: %s on timeline %d, and %s on timeline %d",
		e.Earlier.Name(), e.Earlier.Timeline.ID, e.Later.Name(), e.Later.Timeline.ID)
}

// Hint says what to do for either choice.
func (e *TwoPrimariesError) Hint() string {
	return fmt.Sprintf("find out where the services write. If that is %[2]s, shut %[1]s down. "+
		"If it is %[1]s, as during a drill, shut %[2]s down. "+
		"You can also take the other server out of the DSN, and reload. "+
		"Then `walferry status` says whether more is needed", e.Earlier.Name(), e.Later.Name())
}

// UndecidedError says that a promoted server answers, while a full host may still be the primary.
type UndecidedError struct {
	Full, Later Answer
}

func (e *UndecidedError) Error() string {
	return fmt.Sprintf("%s is a primary on the later timeline %d, but %s has no free connection, and may still be the primary: %v",
		e.Later.Name(), e.Later.Timeline.ID, e.Full.Name(), e.Full.Err)
}

// Hint says what to do for either case.
func (e *UndecidedError) Hint() string {
	return fmt.Sprintf("free a connection on %[1]s. If the services write to %[2]s, you can also take %[1]s out of the DSN, and reload",
		e.Full.Name(), e.Later.Name())
}
