package downstream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/deadletter"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/state"
)

// With park_keys, the bridge adds to the dead letters of a key for as long as one of them is open. Another process could never be sure that it
// has published the last one. So `walferry dlq retry` only leaves a request in the checkpoint topic. The bridge then drains its session, and the
// next session retries the dead letters before it publishes anything else (docs/adr/0009).

// retryNote is a request to retry dead letters, or the bridge's answer.
type retryNote struct {
	Requested time.Time `json:"requested"` // identifies the request
	Discard   []string  `json:"discard,omitempty"`
	// Only says that nothing is to be published. An earlier version does not know it, and retries the other dead letters.
	Only   bool              `json:"only_discard,omitempty"`
	Result deadletter.Result `json:"result,omitzero"`
	Error  string            `json:"error,omitempty"`
}

func (n retryNote) carryOut(ctx context.Context, db database.DB) (deadletter.Result, error) {
	if n.Only {
		return deadletter.Discard(ctx, db, n.Discard)
	}
	return deadletter.Retry(ctx, db, n.Discard)
}

// RetryDeadLetters does what deadletter.Retry does. If a source has park_keys, or only the running bridge can publish, it asks that
// bridge, and waits for its answer.
func RetryDeadLetters(ctx context.Context, db database.DB, discard []string) (deadletter.Result, error) {
	return requestRetry(ctx, db, retryNote{Discard: discard})
}

// DiscardDeadLetters is RetryDeadLetters for deadletter.Discard.
func DiscardDeadLetters(ctx context.Context, db database.DB, positions []string) (deadletter.Result, error) {
	return requestRetry(ctx, db, retryNote{Discard: positions, Only: true})
}

func requestRetry(ctx context.Context, db database.DB, request retryNote) (result deadletter.Result, err error) {
	if db.Store == nil {
		return result, halt.ErrNeedsCheckpoints
	}
	if err := deadletter.CheckDiscard(ctx, db, request.Discard); err != nil {
		return result, err
	}
	if !db.Database.ParksKeys() {
		if result, err = request.carryOut(ctx, db); !errors.Is(err, broker.ErrBusy) {
			return result, err
		}
	}
	if p, err := db.ReadPause(ctx); err != nil || p != nil {
		return result, cmp.Or(err, p.Err())
	}
	var answer retryNote
	request.Requested = time.Now().UTC()
	if err := halt.Write(ctx, db, state.RetryKey, request); err != nil {
		return result, err
	}
	err = db.Store.Await(ctx, func(values map[string][]byte) bool {
		answer = readRetryNote(state.RetriedKey.In(values, db.CheckpointKey()))
		return answer.Requested.Equal(request.Requested)
	})
	switch {
	case err != nil:
		return result, hint.Errorf("the request stays until another replaces it: the bridge retries when it runs, and `walferry dlq list` shows what is left",
			"with park_keys the bridge retries dead letters, and it has not answered: %v", err)
	case answer.Error != "":
		err = hint.Errorf("nothing is lost: correct the cause, and retry again", "the bridge could not finish the retry: %s", answer.Error)
	}
	return answer.Result, err
}

func readRetryNote(value []byte) (n retryNote) {
	_ = json.Unmarshal(value, &n) // a note that is missing or unreadable is no request
	return n
}

// answerRetry retries the dead letters if a person has asked for it. If that fails, the person gets the error, and the session goes on.
func (s *Session) answerRetry(ctx context.Context) (err error) {
	key := s.DB.CheckpointKey()
	values := s.Store.Values()
	s.lettered = string(state.LettersKey.In(values, key))
	n := readRetryNote(state.RetryKey.In(values, key))
	s.requested = n.Requested
	lastAnswer := readRetryNote(state.RetriedKey.In(values, key))
	if n.Requested.IsZero() || n.Requested.Equal(lastAnswer.Requested) {
		return nil
	}
	s.DB.Log.Info().Msg("retrying dead letters; new events wait")
	if n.Result, err = n.carryOut(ctx, s.DB); err != nil {
		n.Error = err.Error()
	}
	s.DB.Log.Info().Err(err).Int("published", n.Result.Published).Int("discarded", n.Result.Discarded).Int("open", n.Result.Open).Msg("retried dead letters")
	answer, _ := json.Marshal(n) // marshaling strings, numbers and a time cannot fail
	return s.Store.Write(ctx, map[string][]byte{state.RetriedKey.Of(key): answer})
}

// awaitRetry drains the session when a person asks for a retry, or a command has parked keys. It runs until ctx ends.
func (s *Session) awaitRetry(ctx context.Context) error {
	asked := func(values state.Values) bool {
		return s.retryRequested(values) || string(state.LettersKey.In(values, s.DB.CheckpointKey())) != s.lettered
	}
	bridgeRetries := s.DB.Store != nil && (s.DB.Database.ParksKeys() || s.DB.Broker.Traits().OneWriter)
	if bridgeRetries && s.AwaitNotes(ctx, asked) {
		s.Renew()
	}
	return nil
}
