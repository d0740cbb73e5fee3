package bridge

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/awsiam"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/route/schema"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/kafka/checkpointtopic"
)

// Class says what a bridge does after an error.
type Class string

// The error classes, and how the bridge reacts to each. Sinks use only Retry, Poison and Fatal.
const (
	Retry   = Class(sink.Retry)     // end the session, wait, start a new one
	Poison  = Class(sink.Poison)    // an event that can never be published: stop before it
	Fatal   = Class(sink.Fatal)     // a person has to correct something first: stop
	Standby = Class(source.Standby) // another instance holds the slot: wait for it
	Lost    = Class("slot_lost")    // the server has removed WAL that the slot needs: stop
	Gap     = Class(source.Gap)     // events may exist that were not published: stop
)

// mayPass is the class of an error of Postgres that may end by itself. It is Fatal, unless Bridge.waitsOut makes it Retry.
const mayPass = Class("may_pass")

// ExitCode returns the exit code of the process after an error of this class; README lists them. Go itself uses 2 for a panic.
func (c Class) ExitCode() int {
	return cmp.Or(map[Class]int{Poison: 65, Lost: 66, Gap: 67}[c], 1)
}

// classification is the class of an error, together with advice for the operator.
type classification struct {
	class Class
	hint  string // what to do next, may be empty
	// wayOut is nil unless the hint offers to give up the event.
	wayOut *hint.AroundWayOut
}

// classify returns the class of err and a hint for the operator.
func classify(err error) classification {
	v := lookUp(err)
	if v.class == mayPass {
		v.class = Fatal
	}
	v.hint = contactHint(err, v.hint)
	return v
}

// classForOutlet returns the class by which the outlet blames an event. A refused transactional ID fails events too, but none is at fault.
func classForOutlet(err error) sink.Class {
	if match.Of[sink.EventError](err) && wiring.IsStateDenied(err) {
		return sink.Retry
	}
	return sink.Class(classify(err).class)
}

// lookUp is classify, but keeps the class mayPass. Errors that bring their own hint are handled first. For other errors, the first matching
// entry in rules decides. An unknown error that is not from Postgres is fatal: anything else would be a guess.
func lookUp(err error) classification {
	if e, ok := err.(source.Classified); ok { //nolint:errorlint // a source has the last word only on what it returns itself
		return classificationOf(e)
	}
	if class, hint, ok := wiring.ClassifySink(err); ok {
		if class == sink.Poison {
			return withWayOutOf(err, Poison, hint+"; ")
		}
		return classification{class: Class(class), hint: hint}
	}
	if e, ok := errors.AsType[*hint.Error](err); ok {
		if errors.Is(err, context.DeadlineExceeded) { // a store adds a hint to its timeout
			return classification{class: Retry, hint: e.Hint}
		}
		return classification{class: Fatal, hint: e.Hint}
	}
	if e, ok := errors.AsType[source.Classified](err); ok {
		return classificationOf(e)
	}
	if e, ok := errors.AsType[*replication.RightsError](err); ok {
		return classification{class: Fatal, hint: e.Grants}
	}
	if e, ok := errors.AsType[*schema.Error](err); ok {
		if e.Topic == "" { // doctor has no event
			return classification{class: Fatal, hint: e.Hint}
		}
		return withWayOutOf(err, Fatal, e.Hint+"; ")
	}
	if e, ok := errors.AsType[*checkpointtopic.NoLeaderError](err); ok {
		return classification{class: Retry, hint: fmt.Sprintf(electLeader, e.Topic, e.Partition)}
	}
	if e, ok := errors.AsType[*pg.TwoPrimariesError](err); ok {
		return classification{class: Retry, hint: e.Hint()}
	}
	if e, ok := errors.AsType[*pg.UndecidedError](err); ok {
		return classification{class: Retry, hint: e.Hint()}
	}
	if v, ok := lookUpPoison(err); ok {
		return v
	}
	for _, r := range rules {
		switch {
		case !r.matches(err):
		case r.class == "":
			class, hint, _ := wiring.ClassifyClient(err)
			return classification{class: Class(class), hint: hint}
		default:
			return classification{class: r.class, hint: r.hint}
		}
	}
	return classification{class: Fatal, hint: "walferry does not know this error; report it unless its text says what to do"}
}

func classificationOf(e source.Classified) classification {
	class, hint := e.Class()
	return classification{class: Class(class), hint: hint}
}

// rules maps errors to classes and hints. Errors wrap each other, so several rules may match: put a specific rule before a general one.
var rules = []struct {
	matches match.Matcher
	class   Class // empty: the broker says it
	hint    string
}{
	// Changes that cannot be read.
	{internalInTransaction, Poison, hint.MayPass + ". Only if the log shows damaged data, `walferry dlq show` says what " +
		"`walferry dlq skip` would lose; nothing after the transaction is published meanwhile"},
	{match.Of[*halt.TransactionError], Poison, "`walferry dlq show` says how to skip it and what is lost then; until it is skipped, nothing after it is published"},
	{beforeBegin, Fatal, hint.MayPass + ". If it lasts, no command can skip this change. " +
		"If a row filter of the publication fails, correct it first. " +
		"Then drop the slot with pg_drop_replication_slot, and `walferry repair` publishes the rows that the outbox tables still hold; " +
		"logical messages that are not published yet are lost"},
	{match.Of[*decode.MalformedError], Fatal, malformed},
	{match.Of[*replication.MalformedError], Fatal, malformed},

	// Errors about the replication slot or its checkpoint.
	{lostBy("wal_removed"), Lost, recoverLost + ". To prevent it, raise max_slot_wal_keep_size"},
	{lostBy("idle_timeout"), Lost, recoverLost + ". To prevent it, raise idle_replication_slot_timeout, or set it to 0"},
	{lostBy("rows_removed"), Lost, recoverLost + ". To prevent it, give each standby hot_standby_feedback = on and a primary_slot_name"},
	{lostBy("wal_level_insufficient"), Lost, recoverLost + ". To prevent it, set wal_level = logical on every server"},
	{match.Of[*replication.SlotLostError], Lost, recoverLost},
	{replication.IsOtherCluster, Gap, hint.Move + ". " +
		"If both clusters are in use, for example staging and production: give this one a `name` or a `checkpoint.topic` of its own. " +
		"Then run `walferry init`, or `walferry run --adopt-slot` if its slot was in use"},
	{match.When(func(e *replication.GapError) bool { return e.OtherServer }), Gap, hint.LeaveOldPrimary +
		"stop all instances, drop its slot if there is one, and `walferry init --backfill --accept-gap` publishes every row that no topic has"},
	{match.When(func(e *replication.GapError) bool { return e.SlotIntact }), Gap, "if a copy of this server is in use, " +
		"first give the copy a `name` or a `checkpoint.topic` of its own. " +
		"Then run `walferry run --accept-gap`: it publishes everything that the slot still has. Nothing is lost, and events that were published since are sent again. " +
		"After a restore, consumers may have events that the database has lost"},
	{match.Of[*replication.GapError], Gap, "`walferry repair` publishes what the outbox tables still hold, and creates a new slot if that is needed. " +
		"To continue without those events, and recover them later: `walferry run --accept-gap`, or, if the slot is gone, `walferry init --accept-gap`"},
	{match.Is(replication.ErrNoSlot), Fatal, "`walferry init` creates it"},
	{match.Of[*database.NoCheckpointError], Fatal, "if the slot had another store, or another walferry uses it, correct the file: that store also has the dead letters. " +
		"Otherwise `walferry repair` writes one, and publishes the older rows or leaves them out. " +
		"If the slot was that of another program, `walferry run --adopt-slot`, once, publishes all that the slot still has"},
	{match.Of[*checkpoint.CorruptError], Fatal, "find out who wrote it; then set checkpoint.topic to another name, " +
		"and `walferry run --adopt-slot`, once, publishes all that the slot still has; `walferry repair` publishes older rows that may be missing"},
	{match.Is(checkpoint.ErrFenced), Retry, ""}, // the next session finds out which instance has the slot
	{match.Is(checkpoint.ErrUnanswered), Retry, ""},
	{match.Of[*config.SecretsError], Fatal, "make sure that the file is complete and that walferry's user can read it"},

	// Postgres errors. An ambiguous SQLSTATE is resolved by the server's function or source file, never by the message, which may be translated.
	{match.Is(replication.ErrStreamEnded, replication.ErrSilent, replication.ErrPaused, replication.ErrServerShutdown), Retry, ""},
	{match.Is(replication.ErrInRecovery, pg.ErrOtherServer, pgconn.ErrStandbyConnection), Retry, ""}, // a failover
	{match.Is(pg.ErrAwaitsReturn), Retry, "to change at once, take that server out of the DSN, and reload"},
	{match.Is(pgconn.ErrReadOnlyConnection), Retry, "unless this is an old primary: if the primary is read-only, as with a full disk, set target_session_attrs=primary in the DSN"},
	{match.Is(replication.ErrNoStream), Retry, "a pooler or proxy such as Pgpool-II may not pass streams on: the DSN must name Postgres itself"},
	{match.Is(pgconn.ErrConnClosed), Retry, ""}, // the connection broke while pgx was reading a response
	// The server shut down while the walsender was waiting for a standby in synchronized_standby_slots.
	{match.When(func(e *pgconn.PgError) bool { return e.Routine == "StandbySlotsHaveCaughtup" }), Retry, ""},
	{match.When(func(e *pgconn.PgError) bool { return e.File == "guc.c" }), Fatal, "the server rejects a setting that the DSN, its service file or PGOPTIONS asks for: " +
		"correct it there, or remove it; slot and publication are fine"},
	{match.SQLState(pgerrcode.ObjectInUse), Standby, ""},
	// PgBouncer gives this code to all of its own errors, also while Postgres restarts.
	{match.SQLState(pgerrcode.ProtocolViolation), mayPass, "is there a pooler in between? Unless Postgres is down, give walferry a direct connection"},
	{match.Is(hint.ErrTooFewSlots), Retry, "drop a slot that nobody needs, or raise max_replication_slots and restart Postgres"},
	{noWalsender, Retry, "raise max_wal_senders and restart Postgres: the audit, keep and commands need a spare walsender. `walferry doctor` prints the value"},
	{match.SQLClass(pgerrcode.ConnectionException, pgerrcode.TransactionRollback, pgerrcode.InsufficientResources), Retry, ""},
	{match.SQLState(pgerrcode.IdleInTransactionSessionTimeout, match.TransactionTimeout, pgerrcode.IdleSessionTimeout), Retry, ""},
	{match.SQLState(pgerrcode.LockNotAvailable, pgerrcode.QueryCanceled, pgerrcode.IOError), Retry, ""},
	{match.SQLState(pgerrcode.AdminShutdown, pgerrcode.CrashShutdown, pgerrcode.CannotConnectNow), Retry, ""},
	{awsiam.Rejected, Fatal, "the role needs GRANT rds_iam, and the IAM policy rds-db:connect for it. " +
		"The server needs IAM authentication, and for replication the parameter rds.iam_auth_for_replication = 1"},
	{match.SQLClass(pgerrcode.InvalidAuthorizationSpecification), Fatal, "check user, password, client certificate and pg_hba.conf; " +
		"a replication connection matches lines of its database, not `replication`. " +
		"If the role does not exist, `walferry init --admin-dsn postgres://ADMIN@HOST/` creates it. " +
		"If walferry has run before, as after a move, use `walferry repair --admin-dsn postgres://ADMIN@HOST/` instead"},
	{match.SQLState(pgerrcode.InvalidCatalogName), mayPass, "the database of the DSN does not exist"},
	{databaseRefuses(pgerrcode.ObjectNotInPrerequisiteState), mayPass, "the database allows no connections: if that lasts, set its ALLOW_CONNECTIONS to true"},
	{databaseRefuses(pgerrcode.InsufficientPrivilege), mayPass, "GRANT the role CONNECT on the database"},
	{match.When(func(e *pgconn.PgError) bool {
		return e.Code == pgerrcode.InsufficientPrivilege && e.Routine == "aclcheck_error"
	}), Fatal, "GRANT the role its right on the object that the message names"},
	{match.PluginRefused, Fatal, hint.AllowPlugin},
	{match.SQLState(pgerrcode.InsufficientPrivilege), Fatal, "the role needs LOGIN and REPLICATION: `walferry doctor` prints the statement for an administrator"},
	{match.NameMissingInFunction, mayPass, hint.SetSearchPath},
	{match.SQLState(pgerrcode.UndefinedObject), Fatal, "slot or publication is missing, now or when this WAL was written. " + hint.ReplaceOlderSlot},
	{match.SQLState(pgerrcode.ObjectNotInPrerequisiteState), Fatal, "the server cannot stream from this slot: see its log"},
	{match.SQLState(pgerrcode.ReadOnlySQLTransaction), Fatal, "the database is read-only. To change it all the same, add options=-cdefault_transaction_read_only%3Doff to the URL of this connection"},
	// The slot stays, because the file may come back with events that no row has.
	{wal.IsRemoved, mayPass, "copy that file from the WAL archive or a standby server into pg_wal. If it is gone, stop all instances, " +
		"and drop the slot with pg_drop_replication_slot. Then " + recoverLost},
	{match.SQLState(pgerrcode.CharacterNotInRepertoire), Fatal, "the WAL holds bytes that are not valid in the database's encoding"},
	// Neon's proxy gives this code to its own errors, also if it cannot reach the server for a moment.
	{match.When(func(e *pgconn.ConnectError) bool { return match.SQLState(pgerrcode.InternalError)(e) }), Retry, ""},
	{match.Of[*pgconn.PgError], mayPass, "unexpected SQLSTATE: see the server's log"},

	// What any client of a broker may get.
	{matches: brokerKnows},

	// Network and TLS errors.
	{badCertificate, Fatal, "check the CA, the host name and the validity of the certificate"},
	{match.TLSAlert, Fatal, "the server rejected the TLS handshake: it may require a client certificate, or one from another CA"},
	{match.Of[tls.RecordHeaderError], Fatal, "the other side does not speak TLS on this port"},
	{match.When(func(e net.Error) bool { return e.Timeout() }), Retry, ""},
	{match.Is(schema.ErrUnavailable), Retry, ""},
	{match.Of[*net.OpError], Retry, ""},
	{match.Of[*net.DNSError], Retry, ""},
	{wiring.IsTransient, Retry, ""},
	{match.Is(io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, net.ErrClosed, syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.EPIPE), Retry, ""},
	// pgconn's own errors, about TLS, authentication methods and versions, have no type. Only the ConnectError around them has one.
	{match.Of[*pgconn.ConnectError], mayPass, "the server does not offer what the DSN asks for: " +
		"compare sslmode with the server's ssl, channel_binding and require_auth with pg_hba.conf. If it may be no Postgres, check the port in dsn"},
	{match.Of[*sink.PublishError], Fatal, "the brokers refuse the record: see their logs and the topic's configuration"},

	// This rule comes last, because other errors may wrap a cancelled context.
	{match.Is(context.Canceled), Fatal, "it was interrupted: run the command again"},
}

const (
	recoverLost = "`walferry repair` publishes the rows that the outbox tables still hold, and makes a new slot. Other events after the last confirmed LSN are lost"
	malformed   = "nothing was confirmed past it; report it with the versions of Postgres and walferry"
	electLeader = "only if the broker or its disk is permanently lost: start a broker with the same node.id and an empty disk. If the partition has no leader then: " +
		"`kafka-leader-election.sh --bootstrap-server <broker> --election-type unclean --topic %s --partition %d`; " +
		"`walferry repair` publishes what the outbox tables still hold of the lost events"
)

var (
	// beforeBegin matches Postgres' failure to send a change when no BEGIN has arrived yet, so that the transaction is unknown. Since Postgres 15, a
	// failing row filter causes this.
	beforeBegin = match.When(func(e *replication.ServerError) bool { return e.Change != 0 && replication.CannotSend(e) })
	// internalInTransaction matches a transaction that Postgres has failed to send for a reason that may pass.
	internalInTransaction = match.When(func(e *halt.TransactionError) bool { return match.InternalError(e) })
	// noWalsender goes by the name of the setting, which is not translated. Code and function are the same as for max_connections.
	noWalsender = match.When(func(e *pgconn.PgError) bool {
		return e.Code == pgerrcode.TooManyConnections && strings.Contains(e.Message, "max_wal_senders")
	})
)

// badCertificate matches a certificate that cannot be trusted. With sslmode=verify-ca, pgconn verifies it itself, and the error is not wrapped.
func badCertificate(err error) bool {
	byPgconn := match.Of[x509.UnknownAuthorityError](err) || match.Of[x509.CertificateInvalidError](err) || match.Of[x509.HostnameError](err)
	return byPgconn || match.Of[*tls.CertificateVerificationError](err)
}

// databaseRefuses matches an SQLSTATE with which a database refuses a connection after the login has succeeded.
func databaseRefuses(code string) match.Matcher {
	return match.When(func(e *pgconn.PgError) bool { return e.Code == code && e.Routine == "CheckMyDatabase" })
}

// badSecret matches a password or certificate that was rejected, or cannot be read.
func badSecret(err error) bool {
	return match.Of[*config.SecretsError](err) || match.SQLClass(pgerrcode.InvalidAuthorizationSpecification)(err) || match.TLSAlert(err) || badCertificate(err) ||
		wiring.IsBadLogin(err)
}

func brokerKnows(err error) bool {
	_, _, ok := wiring.ClassifyClient(err)
	return ok
}

func lostBy(reason string) match.Matcher {
	return match.When(func(e *replication.SlotLostError) bool { return e.Reason == reason })
}
