package nats

import (
	"context"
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
)

// account is what JetStream allows the streams that have a certain number of replicas, and what they use.
type account struct {
	jetstream.Tier
	// copies is how often the size of a stream counts: once in an account with tiers, else once for each replica.
	copies int64
}

func (c *Conn) accountInfo(ctx context.Context) (*jetstream.AccountInfo, error) {
	info := new(jetstream.AccountInfo)
	if err := c.call(ctx, "INFO", nil, info); err != nil {
		return nil, fmt.Errorf("look up the account: %w", err)
	}
	return info, nil
}

// newReplicas returns the number of replicas for a new stream. The servers of another domain do not say whether they are a cluster, until they
// refuse a stream.
func (c *Conn) newReplicas(info *jetstream.AccountInfo) int {
	_, hasTier := info.Tiers["R3"]
	switch {
	case c.replicas > 0:
		return c.replicas
	case len(info.Tiers) > 0 && !hasTier, c.nc.ConnectedClusterName() == "" && info.Domain == c.nc.ConnectedDomain():
		return 1
	}
	return 3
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

// fit returns the size of a new stream that should have want bytes; 0 means no limit. Unless want is exact, it leaves room for later streams.
func (a account) fit(want int64, exact bool) (int64, error) {
	most := a.room()
	if a.Limits.StoreMaxStreamBytes > 0 {
		most = min(most, a.Limits.StoreMaxStreamBytes)
	}
	share := func(parts int64) int64 { return max(leastSize, min(most, a.room()/parts)>>20<<20) }
	switch {
	case a.Limits.MaxStreams > 0 && a.Streams >= a.Limits.MaxStreams:
		return 0, Fatalf("raise the account's max_streams, or delete a stream; with state.store: postgres, walferry needs two fewer",
			"the account has max_streams: %d, and none is left", a.Limits.MaxStreams)
	case want <= 0 && !a.Limits.MaxBytesRequired && most > 0:
		return 0, nil
	case most < leastSize && (want <= 0 || want > most):
		return 0, Fatalf("raise the account's limit for file storage, or make another stream smaller", "the account has no room: %v", a)
	case exact && (want <= 0 || want > most):
		return 0, Fatalf("leave out sink.nats.stream.max_bytes, or set it to a size that fits", "sink.nats.stream.max_bytes does not fit the account: %v", a)
	case exact:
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

// Create creates a stream on disk that never deletes a message to make room for another. It gets less than cfg.MaxBytes if the account or the
// servers lack the room. If the stream exists by now, it is left as it is.
func (c *Conn) Create(ctx context.Context, cfg jetstream.StreamConfig) (*jetstream.StreamInfo, error) {
	return c.create(ctx, cfg, false)
}

// create is Create. If exact is true, it fails rather than change the size.
func (c *Conn) create(ctx context.Context, cfg jetstream.StreamConfig, exact bool) (*jetstream.StreamInfo, error) {
	limits, err := c.accountInfo(ctx)
	if err != nil {
		return nil, err
	}
	cfg.Storage, cfg.Discard, cfg.Replicas = jetstream.FileStorage, jetstream.DiscardNew, c.newReplicas(limits)
	info, err := c.createWithin(ctx, limits, cfg, exact)
	if Code(err) == codeNoCluster && c.replicas == 0 {
		cfg.Replicas = 1
		info, err = c.createWithin(ctx, limits, cfg, exact)
	}
	if err == nil {
		return info, nil
	}
	if !passes(err) {
		found, _ := c.Info(ctx, cfg.Name) // another process may have been faster; otherwise the first error says more
		if found != nil {
			return found, nil
		}
	}
	return nil, fmt.Errorf("create stream %s: %w", cfg.Name, err)
}

func (c *Conn) createWithin(ctx context.Context, limits *jetstream.AccountInfo, cfg jetstream.StreamConfig, exact bool) (*jetstream.StreamInfo, error) {
	a, err := accountFor(limits, cfg.Replicas)
	if err != nil {
		return nil, err
	}
	if cfg.MaxBytes, err = a.fit(cfg.MaxBytes, exact); err != nil {
		return nil, err
	}
	for {
		info := new(jetstream.StreamInfo)
		err := c.call(ctx, "STREAM.CREATE."+cfg.Name, cfg, info)
		full := Code(err) == codeNoStorage || Code(err) == codeNoPeers && strings.Contains(err.Error(), "insufficient storage")
		if !full || exact || cfg.MaxBytes <= leastSize {
			return info, err
		}
		// A client cannot read the servers' own limit. That is often a power of two, which halving would use up entirely.
		cfg.MaxBytes = max(leastSize, cfg.MaxBytes/3>>20<<20)
	}
}
