// Package progress says how far a consumer has come in a log, such as a partition of Kafka.
package progress

import (
	"encoding/base64"
	"encoding/binary"
	"strings"
)

// Progress is what a commit says about a partition: an offset, and in the metadata which records after it are finished too.
type Progress struct {
	Offset int64   // every record before it is finished
	Until  int64   // every record before it is finished, except those in Open
	Open   []int64 // offsets in rising order, from Offset to before Until
	Epoch  int32   // the latest leader epoch of a received record, or -1. A later one has written other records over lost ones
}

const metadataPrefix = "walferry1:" // others write metadata as well: franz-go its member ID

// Encode returns the metadata, of at most limit bytes. If not all of Open fits, Until becomes lower, and complete is false: after a restart,
// the finished records from there on are handled again.
func (p Progress) Encode(limit int) (metadata string, complete bool) {
	if p.Until == p.Offset {
		return "", true
	}
	room := (limit-len(metadataPrefix))*3/4 - 2*binary.MaxVarintLen64 - binary.MaxVarintLen32
	var deltas []byte
	last, until := p.Offset, p.Until
	for _, offset := range p.Open {
		next := binary.AppendUvarint(deltas, uint64(offset-last))
		if len(next) > room {
			until = offset
			break
		}
		deltas, last = next, offset
	}
	if until == p.Offset {
		return "", false
	}
	// The offset is there twice: if somebody has committed another one and kept the metadata, they do not belong together.
	raw := binary.AppendUvarint(nil, uint64(p.Offset))
	raw = binary.AppendUvarint(raw, uint64(until-p.Offset))
	raw = binary.AppendUvarint(raw, uint64(p.Epoch+1))
	return metadataPrefix + base64.RawStdEncoding.EncodeToString(append(raw, deltas...)), until == p.Until
}

// Decode reads what Encode wrote. Metadata that is damaged, or of somebody else, says nothing.
func Decode(offset int64, metadata string) Progress {
	nothing := Progress{Offset: offset, Until: offset, Epoch: -1}
	encoded, ours := strings.CutPrefix(metadata, metadataPrefix)
	raw, err := base64.RawStdEncoding.DecodeString(encoded)
	if !ours || err != nil {
		return nothing
	}
	var numbers []int64
	for len(raw) > 0 {
		number, n := binary.Uvarint(raw)
		if n <= 0 || number > 1<<62 {
			return nothing
		}
		numbers, raw = append(numbers, int64(number)), raw[n:]
	}
	if len(numbers) < 3 || numbers[0] != offset {
		return nothing
	}
	p := Progress{Offset: offset, Until: offset + numbers[1], Epoch: int32(numbers[2] - 1)}
	last := offset
	for i, delta := range numbers[3:] {
		last += delta
		if delta == 0 && i > 0 || last >= p.Until {
			return nothing
		}
		p.Open = append(p.Open, last)
	}
	return p
}
