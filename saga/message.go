package saga

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
)

const messageVersion = 1

// action is what a command asks for.
type action string

const (
	do      action = "do"
	confirm action = "confirm"
	undo    action = "undo"
)

// kind says where a step is in relation to the pivot.
type kind string

const (
	compensable kind = "compensable" // an undo may follow
	pivot       kind = "pivot"       // it may be rejected, but not undone
	retriable   kind = "retriable"   // it must succeed, so a rejection is not final
)

// These results are never the state of a step.
const (
	failed Status = "failed" // the command has become a dead letter, and a repeat would fail too

	// These would make a saga of release 0.5.0 stuck, so their command must accept them.
	givenUp Status = "given_up" // the command has become a dead letter after its last attempt
	waiting Status = "waiting"  // Do has returned NotYet
)

// subject is what commands and replies have in common. saga/PROTOCOL.md describes these formats for other languages.
type subject struct {
	Version int       `json:"version"`
	Saga    string    `json:"saga"`
	ID      string    `json:"id"`
	Started time.Time `json:"started,omitzero"` // tells sagas apart whose ID was used again
	Step    string    `json:"step"`
	Action  action    `json:"action,omitempty"` // empty in the reply that a hold sends when it expires
	To      string    `json:"to,omitempty"`     // the address of the command. Not every reply repeats it
	Asked   time.Time `json:"asked,omitzero"`   // identifies the question after a failover: see failover.go
}

type command struct {
	subject
	Kind     kind            `json:"kind"`
	Deadline time.Time       `json:"deadline,omitzero"` // after it, a participant does not begin the action
	Ran      bool            `json:"ran,omitempty"`     // the coordinator knows that the action has run
	Accepts  []Status        `json:"accepts,omitempty"` // the results that its sender understands, of those that not every release does
	Data     json.RawMessage `json:"data"`
}

func (c command) accepts(result Status) bool { return slices.Contains(c.Accepts, result) }

type reply struct {
	subject
	Result  Status          `json:"result"`
	Reason  string          `json:"reason,omitempty"`
	Changes json.RawMessage `json:"changes,omitempty"`

	Lossless bool `json:"lossless,omitempty"` // what Changes leave out of an array is meant to go
}

// notice is what a coordinator sends to itself after a timeout: see [progress.timeOut].
type notice struct {
	subject
	At time.Time `json:"at"` // the first of the timeouts in a row, which identifies the notice

	Written time.Time `json:"written,omitzero"`
}

func (s subject) commandType() string { return s.Saga + "." + s.Step + "." + string(s.Action) }

func replyType(saga string) string { return saga + ".reply" }

func noticeType(saga string) string { return saga + ".timeout" }

func (s subject) check() error {
	if s.Version != messageVersion {
		return fmt.Errorf("the message has version %d, want %d", s.Version, messageVersion)
	}
	return errors.Join(checkName("saga", s.Saga), checkName("step", s.Step), checkID(s.ID))
}

var errNoStart = errors.New("the message lacks the member started")

// readCommand returns as much of a command as it could read. Its errors are permanent.
func readCommand(e event.Event) (c command, err error) {
	err = e.JSON(&c)
	if err == nil {
		err = c.check()
	}
	switch {
	case err != nil:
	case c.commandType() != e.Type:
		err = errors.New("saga, step and action of the command differ from the type of its event")
	case c.Started.IsZero():
		err = errNoStart
	case !slices.Contains([]kind{compensable, pivot, retriable}, c.Kind):
		err = errors.New("the kind of the command is none of compensable, pivot and retriable")
	}
	return c, subscribe.Permanent(err)
}

// readReply returns as much of a reply as it could read. Its errors are permanent.
func readReply(e event.Event) (r reply, err error) {
	err = e.JSON(&r)
	if err == nil {
		err = r.check()
	}
	switch {
	case err != nil:
	case replyType(r.Saga) != e.Type:
		err = errors.New("the saga of the reply differs from the type of its event")
	case !slices.Contains([]Status{Done, Held, Rejected, Confirmed, Expired, Undone, failed, givenUp, waiting}, r.Result):
		err = errors.New("the result of the reply is none of done, held, rejected, confirmed, expired, undone, failed, given_up and waiting")
	case r.Result == givenUp && !slices.Contains([]action{do, confirm, undo}, r.Action):
		err = errors.New("the action of the reply is none of do, confirm and undo")
	case r.Started.IsZero() && r.Result != failed:
		err = errNoStart
	}
	if string(r.Changes) == "null" {
		r.Changes = nil
	}
	if r.To != "" && !topicPattern.MatchString(r.To) {
		r.To = ""
	}
	r.Reason = clip(r.Reason)
	return r, subscribe.Permanent(err)
}

// readNotice returns a timeout notice. Its errors are permanent.
func readNotice(e event.Event) (n notice, err error) {
	err = e.JSON(&n)
	if err == nil {
		err = n.check()
	}
	if err == nil && n.At.IsZero() {
		err = errors.New("the timeout notice lacks the member at")
	}
	return n, subscribe.Permanent(err)
}

// isDeadLetter reports whether a consumer gives up a message after this error, without another attempt.
func isDeadLetter(err error) bool { return subscribe.IsPermanent(err) && !subscribe.IsUnavailable(err) }
