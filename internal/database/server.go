package database

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pghosts"
	"github.com/walferry/walferry/replication"
)

// All connections of an entry go to one server. Of several primaries, that is the one on the checkpoint's timeline.
// The latest timeline must not win by itself, because a standby server may be promoted for a drill.

// ServerConfig returns the settings for a connection to the entry's server. The first call chooses that server.
func (o Settings) ServerConfig(ctx context.Context) (*pgx.ConnConfig, error) {
	cfg, err := o.ConnConfig()
	if err != nil {
		return nil, err
	}
	all := cfg.Copy()
	return o.choiceFor(ctx, cfg).Config(ctx, cfg, func(ctx context.Context, last pghosts.Answer) (pghosts.Answer, error) {
		return o.chooseServer(ctx, all, last)
	})
}

// UseServer makes the server of conn that of the entry. It fails with replication.ErrOtherServer if another one was chosen.
func (o Settings) UseServer(ctx context.Context, conn *pgx.Conn, server pghosts.Timeline) error {
	cfg, err := o.ConnConfig()
	if err != nil {
		return err
	}
	choice := o.choiceFor(ctx, cfg)
	if !choice.Chosen().Primary { // one answers now
		choice.Spare(conn.PgConn())
		choice.Doubt()
		if _, err := o.ServerConfig(ctx); err != nil {
			return err
		}
	}
	chosen := choice.Chosen()
	isOtherPrimary := chosen.Primary && chosen.Timeline != server
	isOtherFullHost := chosen.IsBusy() && chosen.Host != pghosts.HostOf(conn.PgConn())
	if isOtherPrimary || isOtherFullHost {
		return replication.ErrOtherServer
	}
	choice.Reached(conn.PgConn(), server)
	return nil
}

// Choice returns the entry's choice of a server. If the DSN cannot be read, it returns one that no connection uses.
func (o Settings) Choice(ctx context.Context) *pghosts.Choice {
	cfg, err := o.ConnConfig()
	if err != nil { // each connection reports that
		return new(pghosts.Choice)
	}
	return o.choiceFor(ctx, cfg)
}

func (o Settings) choiceFor(ctx context.Context, cfg *pgx.ConnConfig) *pghosts.Choice {
	return pghosts.ChoiceOf(ctx, o.Database.Name, o.Database.DSNFile, cfg)
}

// ConnectToAnyHost is ConnectSQL, but tries the other hosts if the chosen one fails. The caller must check which server it has reached.
func (o Settings) ConnectToAnyHost(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := o.ConnConfig()
	if err != nil {
		return nil, err
	}
	return o.ConnectAs(ctx, o.choiceFor(ctx, cfg).AnyHost(cfg))
}

// LookAtHosts asks the hosts of a DSN that has several. Otherwise it returns nil.
func (o Settings) LookAtHosts(ctx context.Context) pghosts.Answers {
	cfg, err := o.ConnConfig()
	if err != nil || !pghosts.HasSeveral(cfg) {
		return nil
	}
	return o.choiceFor(ctx, cfg).Recall(pghosts.Look(ctx, cfg))
}

// chooseServer is a pghosts.Decider.
func (o Settings) chooseServer(ctx context.Context, cfg *pgx.ConnConfig, last pghosts.Answer) (pghosts.Answer, error) {
	choice := o.choiceFor(ctx, cfg)
	inquiry := choice.Ask(ctx, cfg, last.Host)
	first, found := inquiry.First(func(a pghosts.Answer) bool { return a.Primary || a.Host == last.Host && a.IsBusy() })
	if !found || first.IsBusy() {
		return first, nil
	}
	if o.ReadHistory == nil { // only this process knows which server it has read
		latest := choice.Latest()
		if newer, found := inquiry.First(func(a pghosts.Answer) bool { return a.Primary && !a.Timeline.Before(latest) }); found {
			return newer, nil
		}
		return first, nil
	}
	if inquiry.EndsSoon() && hasOnePrimary(inquiry.All().Unrecalled()) {
		return first, nil
	}

	history, err := o.ReadHistory(ctx)
	if err != nil {
		return chooseWithoutHistory(inquiry.All(), first, last)
	}
	if !history.Timeline.Comparable(first.Timeline) {
		return first, nil
	}
	wasOnIt := func(a pghosts.Answer) bool { return history.Check(ctx, pghosts.Only(cfg, a.Host), a.Timeline) == nil }
	isOnIt := func(a pghosts.Answer) bool { return a.Timeline == history.Timeline && wasOnIt(a) }
	if current, found := inquiry.First(isOnIt); found {
		return current, nil
	}
	successors := slices.DeleteFunc(inquiry.All().Primaries(), func(a pghosts.Answer) bool {
		return !history.Timeline.Before(a.Timeline) || !wasOnIt(a)
	})
	answers := inquiry.All()
	latest := choice.Latest()
	hasMissedPromotion := !latest.Comparable(history.Timeline) || latest.Before(history.Timeline)
	if hasMissedPromotion { // it may have been that of a host which this process knows as a standby server
		answers = answers.Unrecalled()
	}
	busy, mayBeOnIt := answers.Busy()
	switch {
	case mayBeOnIt && len(successors) > 0:
		return pghosts.Answer{}, &pghosts.UndecidedError{Full: busy, Later: successors[0]}
	case mayBeOnIt:
		return busy, nil
	case len(successors) == 0: // only old primaries answer, which a session refuses
		return first, nil
	case len(successors) == 1:
		return successors[0], nil
	}
	return pghosts.Answer{}, successors.TwoPrimaries()
}

func hasOnePrimary(all pghosts.Answers) bool {
	_, mayHideOne := all.Busy()
	return len(all.Primaries()) == 1 && !mayHideOne
}

// chooseWithoutHistory is for a checkpoint that cannot be read now. It takes no side between two primaries.
func chooseWithoutHistory(all pghosts.Answers, first, last pghosts.Answer) (pghosts.Answer, error) {
	isUnchanged := first.Host == last.Host && first.Timeline == last.Timeline
	if two := all.TwoPrimaries(); two != nil && !isUnchanged {
		return pghosts.Answer{}, two
	}
	return first, nil
}
