package nats

import (
	"context"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// Create creates a stream on disk that never deletes a message to make room for another. It gets less than cfg.MaxBytes if the account or the
// servers lack the room. If the stream exists by now, it is left as it is.
func (c *Conn) Create(ctx context.Context, cfg jetstream.StreamConfig) (*jetstream.StreamInfo, error) {
	return c.create(ctx, cfg, sizing{})
}

// create is Create with another way to choose the size.
func (c *Conn) create(ctx context.Context, cfg jetstream.StreamConfig, how sizing) (*jetstream.StreamInfo, error) {
	limits, err := c.accountInfo(ctx)
	if err != nil {
		return nil, err
	}
	cfg.Storage, cfg.Discard, cfg.Replicas = jetstream.FileStorage, jetstream.DiscardNew, c.newReplicas(limits)
	info, err := c.createWithin(ctx, limits, cfg, how)
	if Code(err) == codeNoCluster && c.replicas == 0 {
		cfg.Replicas = 1
		info, err = c.createWithin(ctx, limits, cfg, how)
	}
	if err == nil {
		return info, nil
	}
	if !passes(err) && info == nil {
		found, _ := c.Info(ctx, cfg.Name) // another process may have been faster; otherwise the first error says more
		if found != nil {
			return found, nil
		}
	}
	return nil, fmt.Errorf("create stream %s: %w", cfg.Name, err)
}

func (c *Conn) createWithin(ctx context.Context, limits *jetstream.AccountInfo, cfg jetstream.StreamConfig, how sizing) (*jetstream.StreamInfo, error) {
	a, err := accountFor(limits, cfg.Replicas)
	if err != nil {
		return nil, err
	}
	if cfg.MaxBytes, err = a.fit(cfg.MaxBytes, how); err != nil {
		return nil, err
	}
	if how.exact {
		return c.createAsIs(ctx, cfg)
	}
	if how.parts > 0 {
		if a.knowsRoom() {
			if info, err := c.createAsIs(ctx, cfg); !lacksRoom(err) {
				return info, err
			}
		}
		mayShrink, err := how.mayCall(ctx, "STREAM.UPDATE."+cfg.Name)
		if err != nil {
			return nil, err
		}
		if mayShrink {
			return c.createByMeasuring(ctx, a, cfg, how.parts)
		}
		cfg.MaxBytes = min(cfg.MaxBytes, modestSize)
	}
	// The servers' own limit is often a power of two, which halving would use up entirely.
	return c.createLargest(ctx, cfg, func(size int64) int64 { return size / 3 })
}

// createByMeasuring creates a stream with one part of the room, but with at most cfg.MaxBytes.
//
// A client cannot read the limit of the servers, and learns it only by their refusals. So the stream first gets the largest size that they accept,
// and is then made smaller. If only that fails, the result has both the stream and the error.
func (c *Conn) createByMeasuring(ctx context.Context, a account, cfg jetstream.StreamConfig, parts int64) (*jetstream.StreamInfo, error) {
	most := cfg.MaxBytes
	cfg.MaxBytes = inMiB(a.free())
	if limit := a.Limits.StoreMaxStreamBytes; limit > 0 && limit < cfg.MaxBytes {
		cfg.MaxBytes = limit
	}
	first := cfg.MaxBytes
	ctx = context.WithoutCancel(ctx) // an interruption would leave the stream too large; each request has a limit of its own
	info, err := c.createLargest(ctx, cfg, func(size int64) int64 { return size / 4 * 3 })
	if err != nil {
		return nil, err
	}
	size := most
	if info.Config.MaxBytes < first {
		size = min(most, a.partOf(info.Config.MaxBytes, parts))
	}
	if size == info.Config.MaxBytes {
		return info, nil
	}
	cfg.MaxBytes = size
	if err := c.call(ctx, "STREAM.UPDATE."+cfg.Name, cfg, info); err != nil {
		return info, Fatalf(fmt.Sprintf("run `nats stream edit %s --max-bytes %d`", cfg.Name, size), "it has reserved most of JetStream's room: %w", err)
	}
	return info, nil
}

// createLargest creates a stream, and makes it smaller as long as JetStream lacks the room.
func (c *Conn) createLargest(ctx context.Context, cfg jetstream.StreamConfig, smaller func(size int64) int64) (*jetstream.StreamInfo, error) {
	for {
		info, err := c.createAsIs(ctx, cfg)
		if !lacksRoom(err) || cfg.MaxBytes <= leastSize {
			return info, err
		}
		cfg.MaxBytes = inMiB(smaller(cfg.MaxBytes))
	}
}

func (c *Conn) createAsIs(ctx context.Context, cfg jetstream.StreamConfig) (*jetstream.StreamInfo, error) {
	info := new(jetstream.StreamInfo)
	if err := c.call(ctx, "STREAM.CREATE."+cfg.Name, cfg, info); err != nil {
		return nil, err
	}
	return info, nil
}

func lacksRoom(err error) bool {
	return Code(err) == codeNoStorage || Code(err) == codeNoPeers && strings.Contains(err.Error(), "insufficient storage")
}
