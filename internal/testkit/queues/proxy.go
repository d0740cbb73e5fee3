package queues

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// PlantedInAnswer is in the text of each error of a Proxy. walferry must not print it.
const PlantedInAnswer = "pl4nted-in-answer"

// Request is a request that a Proxy has got.
type Request struct {
	Action     string `json:"-"` // such as SendMessageBatch
	Signature  string `json:"-"` // the header Authorization
	QueueURL   string `json:"QueueUrl"`
	Entries    []Entry
	Attributes map[string]string // of SetQueueAttributes
}

// Fault is what a Proxy does to a request. The zero value passes it on.
type Fault struct {
	Code       string            // the whole request fails with this code
	Status     int               // the status of that answer; by default 400
	Entries    map[string]string // by Entry.ID: the code with which it fails, as the sender's fault; with "", the answer leaves it out
	Checksum   string            // replaces that of each stored entry
	LoseAnswer bool              // the connection ends after the server has handled the request
}

// Proxy is an http.Handler before ElasticMQ that adds what only AWS has: its errors, its limits, and more settings of a queue.
// It also answers like SNS: see serveTopic.
type Proxy struct {
	Server string // the URL of ElasticMQ

	mu       sync.Mutex
	script   func(Request) Fault
	settings map[string]string
	breach   error
}

// SetScript chooses the fault of each request; nil means none. The script may block, and runs in parallel.
func (p *Proxy) SetScript(script func(Request) Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.script = script
}

// Set changes settings of all queues, as GetQueueAttributes reports them. MaximumMessageSize is also enforced.
func (p *Proxy) Set(settings map[string]string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed := map[string]string{}
	maps.Copy(changed, p.settings)
	maps.Copy(changed, settings)
	p.settings = changed
}

func (p *Proxy) setting(name string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settings[name]
}

// number returns a setting, or its default.
func (p *Proxy) number(name string, byDefault int) int {
	if n, err := strconv.Atoi(p.setting(name)); err == nil {
		return n
	}
	return byDefault
}

// Breach returns the first error of CheckBatch.
func (p *Proxy) Breach() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.breach
}

func (p *Proxy) ServeHTTP(w http.ResponseWriter, in *http.Request) {
	if in.Header.Get("X-Amz-Target") == "" {
		p.serveTopic(w, in)
		return
	}
	r := Request{Action: strings.TrimPrefix(in.Header.Get("X-Amz-Target"), "AmazonSQS."), Signature: in.Header.Get("Authorization")}
	var body json.RawMessage
	if err := errors.Join(json.NewDecoder(in.Body).Decode(&body), json.Unmarshal(body, &r)); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fault := p.faultOf(r)
	status, answer, err := p.handle(in.Context(), r, body, fault)
	if err != nil || fault.LoseAnswer {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(answer) // the client may be gone
}

func (p *Proxy) faultOf(r Request) Fault {
	var breach error
	if r.Action == "SendMessageBatch" || r.Action == "PublishBatch" {
		breach = CheckBatch(r.Entries, isFIFO(r.QueueURL))
	}
	p.mu.Lock()
	p.breach = cmp.Or(p.breach, breach)
	script := p.script
	p.mu.Unlock()
	if script == nil {
		return Fault{}
	}
	return script(r)
}

func (p *Proxy) handle(ctx context.Context, r Request, body json.RawMessage, fault Fault) (status int, answer object, err error) {
	switch {
	case fault.Code != "":
		return cmp.Or(fault.Status, http.StatusBadRequest), object{"__type": "com.amazonaws.sqs#" + fault.Code, "message": PlantedInAnswer}, nil
	case r.Action == "SendMessageBatch":
		return p.send(context.WithoutCancel(ctx), r, fault) // a client's death does not undo its request
	case r.Action == "SetQueueAttributes":
		p.Set(r.Attributes)
		return http.StatusOK, object{}, nil
	}
	status, answer, err = p.forward(ctx, r.Action, body)
	if attributes, ok := answer["Attributes"].(object); ok {
		p.mu.Lock()
		defer p.mu.Unlock()
		for name, value := range p.settings {
			attributes[name] = value
		}
	}
	return status, answer, err
}

// send passes on the entries that do not fail.
func (p *Proxy) send(ctx context.Context, r Request, fault Fault) (status int, answer object, err error) {
	var passing []Entry
	var failed []any
	for _, e := range r.Entries {
		switch code, fails := fault.Entries[e.ID]; {
		case e.Size() > p.number("MaximumMessageSize", MaxBytes):
			failed = append(failed, object{"Id": e.ID, "Code": "InvalidParameterValue", "SenderFault": true})
		case !fails:
			passing = append(passing, e)
		case code != "":
			failed = append(failed, object{"Id": e.ID, "Code": code, "SenderFault": true, "Message": PlantedInAnswer})
		}
	}
	if len(passing) == 0 {
		return http.StatusOK, object{"Failed": failed}, nil
	}
	status, answer, err = p.forward(ctx, "SendMessageBatch", object{"QueueUrl": r.QueueURL, "Entries": passing})
	if err != nil || status != http.StatusOK {
		return status, answer, err
	}
	failedThere, _ := answer["Failed"].([]any)
	answer["Failed"] = append(failed, failedThere...)
	stored, _ := answer["Successful"].([]any)
	if fault.Checksum != "" {
		for _, entry := range stored {
			entry.(object)["MD5OfMessageBody"] = fault.Checksum
		}
	}
	return status, answer, nil
}

func (p *Proxy) forward(ctx context.Context, action string, request any) (status int, answer object, err error) {
	status, body, err := post(ctx, p.Server, action, request)
	if err == nil && len(body) > 0 {
		err = json.Unmarshal(body, &answer)
	}
	return status, answer, err
}
