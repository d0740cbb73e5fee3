package natsbroker

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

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
	if !passes(err) {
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
		room, isKnown, err := c.measureRoom(ctx, cfg)
		switch {
		case err != nil:
			return nil, err
		case isKnown:
			cfg.MaxBytes = min(cfg.MaxBytes, a.partOfMeasured(room, how.parts))
		case a.Limits.MaxStore < 0:
			cfg.MaxBytes = min(cfg.MaxBytes, modestSize)
		}
	}
	for {
		info, err := c.createAsIs(ctx, cfg)
		if !lacksRoom(err) || cfg.MaxBytes <= leastSize {
			return info, err
		}
		// The servers' own limit is often a power of two, which halving would use up entirely.
		cfg.MaxBytes = inMiB(min(cfg.MaxBytes/3, modestSize))
	}
}

// measureRoom returns about the largest size that a new stream could have, up to mostRoom. It reserves nothing.
//
// A client cannot read the limits of the servers. But a single server checks the size of a new stream before its other
// settings, so its refusals of an invalid stream tell which sizes fit. A cluster checks in the other order. Only a
// reservation would show its room, and a cluster that has granted too much cannot make a stream smaller again.
func (c *Conn) measureRoom(ctx context.Context, cfg jetstream.StreamConfig) (room int64, isKnown bool, _ error) {
	cfg.Duplicates = -time.Second
	cfg.MaxBytes = math.MaxInt64 / 2
	if _, err := c.createAsIs(ctx, cfg); !lacksRoom(err) {
		if Code(err) == 0 || passes(err) {
			return 0, false, err
		}
		return 0, false, nil
	}
	for tooLarge := int64(mostRoom); tooLarge-room > leastSize+room/64; {
		cfg.MaxBytes = (room + tooLarge) / 2
		switch _, err := c.createAsIs(ctx, cfg); {
		case lacksRoom(err):
			tooLarge = cfg.MaxBytes
		case Code(err) == codeInvalidStream:
			room = cfg.MaxBytes
		default:
			return 0, false, err
		}
	}
	return room, true, nil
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
