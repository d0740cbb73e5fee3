package main

import (
	"errors"
	"slices"

	"github.com/walferry/walferry/internal/commands/confignew"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
)

// sourceFlags adds the flags of polling to `walferry config new`. The returned function applies them to a file.
func sourceFlags(cmd *command) func(*confignew.File) error {
	var p config.ProgressOptions
	flags := cmd.Flags()
	source := flags.String("source", config.SourceWAL, "read the `wal`, or poll the table, which needs no logical replication")
	flags.StringVar(&p.By, "progress", "", "with --source poll: the `way` to tell sent rows: snapshot, status, boolean, timestamp or delete; default: by the table")
	flags.StringVar(&p.Column, "progress-column", "", "with --source poll: the `column` that says whether a row is sent")
	flags.StringSliceVar(&p.Pending, "pending", nil, "with --source poll: the `values` of a status that are published; default: that of the column")
	flags.StringVar(&p.Sent, "sent", "", "with --source poll: the `value` that the status of a published row gets")
	return func(file *confignew.File) error {
		name, ok := input.Choice(*source, config.SourceWAL, config.SourcePoll)
		file.Polls, file.Progress = name == config.SourcePoll, p
		switch {
		case !ok:
			return &usageError{errors.New("--source must be wal or poll")}
		case !file.Polls && slices.ContainsFunc([]string{"progress", "progress-column", "pending", "sent"}, flags.Changed):
			return &usageError{errors.New("--progress, --progress-column, --pending and --sent need --source poll")}
		case p.By == "" && (p.Sent != "" || len(p.Pending) > 0):
			file.Progress.By = config.ByStatus
		case p.By != "":
			if file.Progress.By, ok = input.Choice(p.By, config.BySnapshot, config.ByStatus, config.ByBoolean, config.ByTimestamp, config.ByDelete); !ok {
				return &usageError{errors.New("--progress must be snapshot, status, boolean, timestamp or delete")}
			}
		}
		return nil
	}
}
