package saga

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

const maxRequestBytes = 16 << 10

type api struct{ engine *Engine }

func (a api) list(r *http.Request) (any, error) {
	f, err := parseFilter(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return a.engine.List(r.Context(), f)
}

func parseFilter(query string) (f Filter, err error) {
	values, err := url.ParseQuery(query)
	if err != nil {
		return f, err
	}
	for name := range values {
		switch value := values.Get(name); {
		case len(values[name]) > 1:
			err = errors.New("it is there twice")
		case value == "":
		case name == "saga":
			f.Saga = value
		case name == "state":
			f.State = State(value)
		case name == "older_than":
			f.OlderThan, err = time.ParseDuration(value)
		case name == "limit":
			f.Limit, err = strconv.Atoi(value)
		case name == "after":
			f.After = value
		default:
			err = errors.New("it is none of saga, state, older_than, limit and after")
		}
		if err != nil {
			return f, fmt.Errorf("parameter %q: %w", name, err)
		}
	}
	return f, nil
}

func (a api) get(r *http.Request) (any, error) {
	return a.engine.Get(r.Context(), r.PathValue("saga"), r.PathValue("id"))
}

func (a api) change(r *http.Request) (any, error) {
	var body struct {
		Note      string `json:"note"`
		Outcome   State  `json:"outcome"`
		SkipOnEnd bool   `json:"skip_on_end"`
	}
	decoder := json.NewDecoder(r.Body)
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&body)
	if err != nil {
		return nil, fmt.Errorf("%w: the body must be a JSON object with a note: %w", ErrInvalid, err)
	}
	ctx, name, id := r.Context(), r.PathValue("saga"), r.PathValue("id")
	switch r.PathValue("change") {
	case "retry":
		err = a.engine.Retry(ctx, name, id, body.Note)
	case "cancel":
		err = a.engine.Cancel(ctx, name, id, body.Note)
	case "resolve":
		resolve := a.engine.Resolve
		if body.SkipOnEnd {
			resolve = a.engine.ResolveWithoutOnEnd
		}
		err = resolve(ctx, name, id, body.Outcome, body.Note)
	default:
		err = fmt.Errorf("%w: the path must end with retry, cancel or resolve", ErrInvalid)
	}
	if err != nil {
		return nil, err
	}
	return a.get(r)
}

func (a api) respond(route func(*http.Request) (any, error)) http.Handler {
	return http.MaxBytesHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := route(r)
		status := http.StatusOK
		switch {
		case errors.Is(err, ErrInvalid):
			status = http.StatusBadRequest
		case errors.Is(err, ErrNotFound):
			status = http.StatusNotFound
		case errors.Is(err, ErrState):
			status = http.StatusConflict
		case errors.Is(err, ErrTryAgain):
			status = http.StatusServiceUnavailable
		case err != nil: // it may name the database and its user
			a.engine.cfg.Log.ErrorContext(r.Context(), "a request about sagas failed", "route", r.Pattern, "error", err)
			status, err = http.StatusInternalServerError, errors.New("the outcome is unknown: see the log of the service")
		}
		if err != nil {
			body = map[string]string{"error": err.Error()}
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(body) // fails only if the client is gone
	}), maxRequestBytes)
}
