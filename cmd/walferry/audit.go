package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands/auditing"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

// errUnsent has the exit code exitDefects.
var errUnsent = errors.New("the outbox has unsent rows")

// auditResult is what `walferry audit --json` prints for a database.
type auditResult struct {
	Database string `json:"database"`
	*audit.Report
}

func auditCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "audit",
		Short: "Check that each outbox row was sent",
		Long: "Compare the outbox tables with the checksums that walferry keeps of the rows it has sent. Rows are grouped into periods by their age. " +
			"Each period is verified, has unsent rows, or is unknown. Rows that were changed after they were sent get a warning.\n\n" +
			"This needs `audit: true`, SELECT on the tables, and a running walferry. `walferry repair` publishes unsent rows. " +
			"The audit cannot detect a loss inside the broker.\n\n" +
			"The exit code is 68 if there are unsent rows, and 1 if a table cannot be audited. Unknown periods are not an error.",
		Example: "  walferry audit\n" +
			"  walferry audit --database shop --json",
		Args: noArgs,
	})
	choiceFlags(cmd)
	o := auditing.Options{Ages: audit.Always()}
	out := jsonFlag[[]auditResult](cmd)
	cmd.Flags().BoolVar(&o.Repair, "repair", false, "publish all rows of the periods that have unsent rows, without asking; prefer walferry repair")
	cmd.Flags().DurationVar(&o.Timeout, "timeout", 5*time.Minute, "maximum `duration` of the wait for the running walferry")
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, databases, err := chosen(cmd, needsState)
		if err != nil {
			return err
		}
		results, audited := []auditResult{}, false
		err = forEach(cmd, databases, noLimit, func(ctx context.Context, db config.Database) error {
			progress := newProgress(db.Name)
			defer progress.end()
			o.DB = cmd.openLogging(progress.stderr(), cfg, db)
			o.Say = progress.say(textErr(cmd))
			o.Progress = progress.show
			if !db.Audit {
				o.Say("not audited: the audit is off")
				return nil
			}
			if err := checkFile(ctx, cmd, cfg, db, fileUse{requires: database.OwnDeployment, delivers: o.Repair, timeout: o.Timeout}); err != nil {
				return err
			}
			report, failed := auditing.Run(ctx, o)
			progress.end()
			audited = true
			if report != nil {
				results = append(results, auditResult{db.Name, report})
			}
			if report != nil && !out.on {
				printAudit(textOut(cmd), db.Name, report)
			}
			return failed
		})
		if !audited && err == nil {
			return &configError{errors.New("this needs `audit: true` for the database (hint: add it, run `walferry init`, and reload `walferry run`)")}
		}
		return auditError(results, errors.Join(err, out.print(results)))
	}
	return cmd
}

func printAudit(w io.Writer, database string, r *audit.Report) {
	say := sayTo(w, database)
	say(r.String())
	for _, line := range r.Details() {
		say(line)
	}
}

// auditError returns the error of the command. Unsent rows decide the exit code, even if something else has failed.
func auditError(results []auditResult, failed error) error {
	var incomplete error
	for _, r := range results {
		switch {
		case r.Alarming() && failed != nil:
			return fmt.Errorf("%w; %s", errUnsent, failed.Error())
		case r.Alarming():
			return fmt.Errorf("%w (hint: %s)", errUnsent, audit.RepairHint)
		case r.NotAudited > 0:
			incomplete = errors.New("some tables are not audited")
		}
	}
	return cmp.Or(failed, incomplete)
}
