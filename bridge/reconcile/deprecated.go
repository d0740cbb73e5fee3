// Package reconcile compares outbox tables with topics.
//
// Deprecated: Run `walferry reconcile --json`.
package reconcile

import (
	"context"
	"io"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/impl/wiring"
	"github.com/walferry/walferry/internal/ops/reconcile"
)

//nolint:revive // the targets of the aliases have the documentation
type (
	Counts      = reconcile.Counts
	Kind        = reconcile.Kind
	Result      = reconcile.Result
	TableResult = reconcile.TableResult
	TopicResult = reconcile.TopicResult
)

// The kinds of defects, and the stages that Options.Progress reports. The text of a stage names its unit.
const (
	Missing      = reconcile.Missing
	Duplicated   = reconcile.Duplicated
	Different    = reconcile.Different
	OutOfOrder   = reconcile.OutOfOrder
	StageWait    = reconcile.StageWait
	StageTables  = reconcile.StageTables
	StageTopics  = reconcile.StageTopics
	StageCompare = reconcile.StageCompare
	StageSettle  = reconcile.StageReport
)

// Options correspond to the flags of the command.
type Options struct {
	bridge.Options
	Repair    bool
	MaxRepair int64
	Report    io.Writer
	Memory    int
	Dir       string
	Timeout   time.Duration
	Progress  func(stage string, done, total int64)
}

// Run compares the tables of one database with their topics.
func Run(ctx context.Context, o Options) (*Result, error) {
	progress := func(stage string, done, total int64) {
		if hasCount := done >= 0; hasCount && o.Progress != nil { // released programs know only such stages
			o.Progress(stage, done, total)
		}
	}
	return reconcile.Run(ctx, reconcile.Options{
		DB: wiring.Open(o.Options.Options), Repair: o.Repair, MaxRepair: o.MaxRepair, Report: o.Report, Memory: o.Memory, Dir: o.Dir,
		Timeout: o.Timeout, Progress: progress, Say: func(line string) { o.Log.Info().Msg(line) },
	})
}
