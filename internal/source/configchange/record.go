package configchange

import (
	"encoding/json"
	"maps"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/state"
)

const recordVersion = 1

// Record is the value of state.DestinationKey: where the last leader has published, and with which settings.
type Record struct {
	Version  int    `json:"version"`
	SystemID string `json:"system_id"` // of the cluster whose events these are
	Kind     string `json:"kind"`      // as config.SinkKey
	// Hosts may be shown to people. Address is a hash, because the path of a URL may be a secret.
	Hosts   string `json:"hosts"`
	Address string `json:"address"`
	// Keys is the result of config.KeyHashes.
	Keys map[string]string `json:"keys"`
	// Details is the result of config.DetailHashes. It is nil in a record of 0.6.0.
	Details map[string]string `json:"details,omitzero"`
	// Routing is zero in a record of 0.6.0, and for a destination whose topics have no IDs.
	Routing Routing `json:"routing,omitzero"`
}

// Routing says since when the leaders have chosen the topics of rows in the same way. See docs/adr/0019.
type Routing struct {
	// Hash covers the keys that decide the topic of a row.
	Hash string `json:"hash"`
	// Since is above the transaction ID of each row that may have been published with another routing. It is 0 if there is none.
	Since uint64 `json:"since,omitempty"`
	// Lineage is that of the streak, or "" with polling. If the streak has another, an earlier release has led since.
	Lineage string `json:"lineage,omitempty"`
	// Counting is when Postgres had last reset its statistics, in microseconds since 1970. While it stays the same, they have each later update.
	Counting int64 `json:"counting,omitempty"`
}

// NewRecord returns the record for a result of config.Alone.
func NewRecord(c config.Config) Record {
	hosts, address := config.Address(c)
	return Record{
		Version: recordVersion, Kind: config.SinkKey(c.Sink), Hosts: hosts, Address: address,
		Keys: config.KeyHashes(c), Details: config.DetailHashes(c),
	}
}

// RecordIn returns the record beside the checkpoint with the key base. It returns nil if there is none, if it cannot be read, or if it has
// come from another cluster, as in a dump.
func RecordIn(values state.Values, base, systemID string) *Record {
	if r := LastRecord(values, base); r != nil && r.SystemID == systemID {
		return r
	}
	return nil
}

// LastRecord is RecordIn for any cluster.
func LastRecord(values state.Values, base string) *Record {
	var r Record
	err := json.Unmarshal(state.DestinationKey.In(values, base), &r)
	if err != nil || r.Version != recordVersion {
		return nil
	}
	return &r
}

// Equal reports whether a stored record, which may be nil, says the same as r.
func (r Record) Equal(stored *Record) bool {
	if stored == nil {
		return false
	}
	sameDestination := r.Kind == stored.Kind && r.Address == stored.Address
	sameDetails := stored.Details != nil && maps.Equal(r.Details, stored.Details)
	return sameDestination && sameDetails && r.Routing == stored.Routing && maps.Equal(r.Keys, stored.Keys)
}

// Encode returns the stored form of r for a cluster.
func (r Record) Encode(systemID string) []byte {
	r.SystemID = systemID
	value, _ := json.Marshal(r) // it has only strings and numbers
	return value
}

// String names the destination, such as "kafka (db1:9092)".
func (r Record) String() string {
	if r.Hosts == "" {
		return r.Kind
	}
	return r.Kind + " (" + r.Hosts + ")"
}

// hashes returns one text for each key that is set.
func (r Record) hashes(withDetails bool) map[string]string {
	all := map[string]string{}
	maps.Copy(all, r.Keys)
	if withDetails {
		for key, hash := range r.Details {
			all[key] += hash
		}
	}
	return all
}

// mayHaveSeveralEndpoints relies on the rule that no two endpoints have the same topics.
func (r Record) mayHaveSeveralEndpoints() bool {
	topics := "sink." + r.Kind + ".topics"
	if r.Details == nil {
		return r.Keys[topics] != ""
	}
	return r.Details[topics] != ""
}
