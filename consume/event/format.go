package event

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"time"
)

// unwrap takes the format off e.Data, the key and the headers.
func (r Reader) unwrap(e *Event, claimed bool) error {
	switch {
	case r.Format < Detect || r.Format > DebeziumEnvelope:
		return errors.New("unknown Reader.Format")
	case e.Headers["ce_specversion"] != "":
		return e.attributes()
	case r.Format != Detect:
	case e.Data != nil && strings.HasPrefix(e.Headers["content-type"], "application/cloudevents+json"):
		return e.structured()
	case e.envelope():
		return nil
	}
	return r.debezium(e, claimed)
}

type members = map[string]json.RawMessage

// object returns the members of a JSON object that begins with the prefix, and else nil.
func object(value []byte, prefix string) (all members) {
	if !bytes.HasPrefix(value, []byte(prefix)) || json.Unmarshal(value, &all) != nil {
		return nil
	}
	return all
}

// text returns the text of a JSON string, nil for null, and anything else as it is.
func text(value []byte) []byte {
	var s string
	switch {
	case string(value) == "null":
		return nil
	case bytes.HasPrefix(value, []byte(`"`)) && json.Unmarshal(value, &s) == nil:
		return []byte(s)
	}
	return value
}

// embed sets the data from a JSON value.
func (e *Event) embed(value []byte) {
	e.Data = value
	if bytes.HasPrefix(value, []byte(`"`)) {
		e.Data, e.quoted = text(value), value
	}
}

// envelope unwraps the format envelope. No header announces it, so it must have exactly its members, and the ID of the header.
func (e *Event) envelope() bool {
	all := object(e.Data, `{"id":`)
	if len(all) != 5 || all["type"] == nil || all["version"] == nil || all["data"] == nil {
		return false
	}
	id := string(text(all["id"]))
	at, err := time.Parse(time.RFC3339, string(text(all["timestamp"])))
	if header, ok := e.Headers["id"]; err != nil || ok && header != id {
		return false
	}
	e.ID, e.Time, e.Type, e.Version = id, at, string(text(all["type"])), string(text(all["version"]))
	e.embed(all["data"])
	return true
}

// attributes reads the headers of a CloudEvent.
func (e *Event) attributes() (err error) {
	e.ID, e.Type, e.Version = e.Headers["ce_id"], e.Headers["ce_type"], e.Headers["ce_dataversion"]
	if at, ok := e.Headers["ce_time"]; ok {
		if e.Time, err = time.Parse(time.RFC3339, at); err != nil {
			return errors.New("the time of the CloudEvent is not in the form of RFC 3339")
		}
	}
	return nil
}

// structured turns a CloudEvent in structured mode into one in binary mode.
func (e *Event) structured() error {
	all := object(e.Data, "")
	if all["specversion"] == nil {
		return errors.New("the header content-type announces a CloudEvent, but the value is none")
	}
	delete(e.Headers, "content-type")
	for name, value := range all {
		switch name {
		case "data", "data_base64":
		case "datacontenttype":
			e.Headers["content-type"] = string(text(value))
		default:
			e.Headers["ce_"+name] = string(text(value))
		}
	}
	media, _, _ := strings.Cut(strings.ToLower(e.Headers["content-type"]), ";")
	switch e.Data, media = all["data"], strings.TrimSpace(media); {
	case all["data_base64"] != nil:
		if json.Unmarshal(all["data_base64"], &e.Data) != nil {
			return errors.New("data_base64 of the CloudEvent is not base64")
		}
	case media != "" && !strings.HasSuffix(media, "/json") && !strings.HasSuffix(media, "+json"):
		e.Data = text(e.Data)
	}
	return e.attributes()
}
