package saga

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	defaultPageSize = 100
	maxPageSize     = 1000
)

// Filter chooses sagas for [Engine.List]. The zero value chooses all that are running, compensating or stuck.
type Filter struct {
	Saga      string
	State     State
	OlderThan time.Duration // since the start
	Limit     int           // default 100, at most 1000
	After     string        // [Page.Next] of the previous page
}

// Page is a part of a list.
type Page struct {
	Sagas []Instance[json.RawMessage] `json:"sagas"`          // without data and history
	Next  string                      `json:"next,omitempty"` // empty on the last page
}

func (f Filter) check() error {
	switch {
	case !slices.Contains([]State{"", Running, Compensating, Stuck, Completed, Compensated}, f.State):
		return fmt.Errorf("%w: the state is none of running, compensating, stuck, completed and compensated", ErrInvalid)
	case f.Limit < 0 || f.Limit > maxPageSize:
		return fmt.Errorf("%w: the limit must be 1 to %d", ErrInvalid, maxPageSize)
	case f.OlderThan < 0:
		return fmt.Errorf("%w: the age must not be negative", ErrInvalid)
	case f.Saga != "":
		return checkName("the saga", f.Saga)
	}
	return nil
}

func scanSummary(row pgx.CollectableRow) (Instance[json.RawMessage], error) {
	var r sagaRow
	err := row.Scan(r.fields()...)
	if err == nil {
		err = r.parse()
	}
	r.History = nil
	return instanceOf[json.RawMessage](&r, nil), err
}

// cursor is the last saga of a page.
type cursor struct {
	Started  time.Time
	Saga, ID string
}

func parseCursor(text string) (c cursor, err error) {
	if text == "" {
		return c, nil
	}
	decoded, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		err = json.Unmarshal(decoded, &c)
	}
	if errors.Join(err, checkName("the saga", c.Saga), checkID(c.ID)) != nil {
		return c, fmt.Errorf("%w: after must be the value of next in an earlier page", ErrInvalid)
	}
	return c, nil
}
