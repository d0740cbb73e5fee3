package natsbroker

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// requiredSize is given to a stream that should have no size limit, if the account requires one.
	requiredSize = 256 << 20
	// leastSize is the smallest size to which a stream is reduced.
	leastSize = 2 << 20
	// mostRoom is the most room that walferry looks for on servers.
	mostRoom = 16 << 40
	// modestSize is the most that a stream gets without a limit of its account, and what it gets if many streams share the room.
	// A server's room does not show what other accounts were promised, and the server does not start if those limits no longer fit.
	modestSize = 4 << 30
)

// sizing says how a new stream gets its size. If it is zero, the stream gets the size that it asks for, or less if there is little room.
type sizing struct {
	// exact says that the user has chosen the size for this stream, so it must not get less.
	exact bool
	// parts, unless it is 0, makes the room decide the size: see account.partOf.
	parts int64
}

// inMiB rounds the size of a stream down.
func inMiB(size int64) int64 { return max(leastSize, size>>20<<20) }

// account is what JetStream allows the streams that have a certain number of replicas, and what they use.
type account struct {
	jetstream.Tier
	// copies is how often the size of a stream counts: once in an account with tiers, else once for each replica.
	copies int64
}

// accountFor returns the limits for streams with so many replicas.
func accountFor(info *jetstream.AccountInfo, replicas int) (account, error) {
	if len(info.Tiers) == 0 {
		return account{info.Tier, int64(replicas)}, nil
	}
	tier, ok := info.Tiers["R"+strconv.Itoa(replicas)]
	if !ok {
		return account{}, Fatalf("set sink.nats.replicas to a tier that `nats account info` lists", "the account has no tier R%d", replicas)
	}
	tier.Store /= uint64(replicas) // it counts each replica, unlike the limit of a tier
	return account{tier, 1}, nil
}

// room returns the largest size that the account's storage leaves for a new stream. It may be too high, because the server reports the
// reservations of other streams without their replicas.
func (a account) room() int64 {
	if a.Limits.MaxStore < 0 {
		return math.MaxInt64
	}
	return max(0, a.Limits.MaxStore-int64(a.ReservedStore)) / a.copies
}

// free is room without what streams use beyond their reservations. It is at most mostRoom.
func (a account) free() int64 {
	a.ReservedStore = max(a.ReservedStore, a.Store)
	return min(a.room(), mostRoom)
}

// partOf returns the size of a stream that may have one of so many parts of some room. It gets less in an account with many streams,
// because ten deployments that each took half would leave a thousandth to the next.
func (a account) partOf(room, parts int64) int64 {
	equalShare := room / int64(max(1, a.Streams))
	return inMiB(min(room/parts, max(equalShare, modestSize)))
}

// fit returns the size of a new stream that should have want bytes; 0 means no limit. Unless want is exact, it leaves room for later streams.
func (a account) fit(want int64, how sizing) (int64, error) {
	most := a.room()
	if a.Limits.StoreMaxStreamBytes > 0 {
		most = min(most, a.Limits.StoreMaxStreamBytes)
	}
	if how.parts > 0 {
		want = a.partOf(a.free(), how.parts)
	}
	share := func(parts int64) int64 { return inMiB(min(most, a.room()/parts)) }
	switch {
	case a.Limits.MaxStreams > 0 && a.Streams >= a.Limits.MaxStreams:
		return 0, Fatalf("raise the account's max_streams, or delete a stream; with state.store: postgres, walferry needs two fewer",
			"the account has max_streams: %d, and none is left", a.Limits.MaxStreams)
	case want <= 0 && !a.Limits.MaxBytesRequired && most > 0:
		return 0, nil
	case most < leastSize && (want <= 0 || want > most):
		return 0, Fatalf("raise the account's limit for file storage, or make another stream smaller", "the account has no room: %v", a)
	case how.exact && (want <= 0 || want > most):
		return 0, Fatalf("leave out sink.nats.stream.max_bytes, or set it to a size that fits", "sink.nats.stream.max_bytes does not fit the account: %v", a)
	case how.exact:
		return want, nil
	case want <= 0:
		return min(requiredSize, share(8)), nil
	}
	return min(want, share(2)), nil
}

// String lists the limits. It is empty if there are none.
func (a account) String() string {
	var limits []string
	if a.Limits.MaxStore >= 0 {
		limits = append(limits, fmt.Sprintf("%s of %s are reserved, and %s used",
			humanize.IBytes(a.ReservedStore), humanize.IBytes(uint64(a.Limits.MaxStore)), humanize.IBytes(a.Store)))
		if a.copies > 1 {
			limits = append(limits, "each replica counts")
		}
	}
	if a.Limits.StoreMaxStreamBytes > 0 {
		limits = append(limits, "a stream may have "+humanize.IBytes(uint64(a.Limits.StoreMaxStreamBytes)))
	}
	if a.Limits.MaxBytesRequired {
		limits = append(limits, "each stream needs max_bytes")
	}
	if a.Limits.MaxStreams > 0 {
		limits = append(limits, fmt.Sprintf("%d of %d streams exist", a.Streams, a.Limits.MaxStreams))
	}
	return strings.Join(limits, "; ")
}
