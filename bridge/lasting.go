package bridge

import (
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// No list can say which errors of a server pass, because each provider has its own.
// So a bridge stops or halts for such an error only when it has lasted for several sessions.
const (
	sessionsUntilLasting = 3
	betweenSessions      = 5 * time.Second
)

// provisional is the classification of an error that has not lasted yet.
// The advice of its rule is left out, because some of that gives up events.
var provisional = classification{
	class: Retry,
	hint:  fmt.Sprintf("the error may pass: walferry gives up only after %d sessions have failed without progress", sessionsUntilLasting),
}

// isProvisional reports whether another session follows, although the class of err says to stop or to halt.
// The answer is the same at the end of the failed session and after it.
func (b *Bridge) isProvisional(err error) bool {
	somebodyWaits := b.options.Until != 0
	hasLasted := b.failedSessions.Load()+1 >= sessionsUntilLasting
	if !b.hasWorked() || somebodyWaits || hasLasted {
		return false
	}
	if e, ok := errors.AsType[*TransactionError](err); ok {
		return !b.isHaltedAt(e)
	}
	refusesAnEvent := b.out.NoteOf(err) != nil
	return b.classify(err).class == Fatal && !refusesAnEvent && !isOwnFinding(err)
}

// isOwnFinding reports whether walferry has concluded a fatal error from what it has read.
// An error that only explains a server's refusal is not such a finding.
func isOwnFinding(err error) bool {
	if match.Of[*pgconn.PgError](err) || wiring.IsBrokersAnswer(err) || errors.Is(err, source.ErrAnswered) {
		return false
	}
	explained := match.Of[*hint.Error](err) || match.Of[source.Classified](err)
	missing := match.Is(replication.ErrNoSlot)(err) || match.Of[*database.NoCheckpointError](err)
	malformed := match.Of[*decode.MalformedError](err) || match.Of[*replication.MalformedError](err)
	corrupt := match.Of[*checkpoint.CorruptError](err)
	return explained || missing || malformed || corrupt
}
