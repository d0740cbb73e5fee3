package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/sample"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
)

func routeCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "route",
		Short: "Show the record that a sample row would become",
		Long: "Read a row as a JSON object, and print its topic, key, headers and value as a line of JSON. No server is needed. The position and the " +
			"commit time are placeholders.\n\n" +
			"The types of columns are guessed from their values. To set a type, add it to the name, as in \"id::uuid\". With --prefix, the sample is " +
			"the content of a logical message.\n\n" +
			"The exit code is 1 if the event could not be published. Limits that only the broker knows are not checked.",
		Example: "  walferry route --sample row.json\n" +
			"  psql -Atc 'SELECT row_to_json(o) FROM acme.outbox o LIMIT 1' |\n" +
			"    walferry route --table acme.outbox --sample -",
		Args: noArgs,
	})
	var s sample.Sample
	choiceFlags(cmd)
	from := cmd.Flags().String("sample", "", "`file` with the row, - for standard input; required")
	cmd.Flags().StringVar(&s.Table, "table", "", "the row's `schema.table`; default: the only outbox table")
	cmd.Flags().StringVar(&s.Prefix, "prefix", "", "the sample is a logical message with this `prefix`")
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, db, err := chosenOne(cmd, needsNothing)
		switch {
		case err != nil:
			return err
		case s.Table == "" && s.Prefix == "" && len(db.Outbox) == 1 && len(db.Patterns) == 0:
			s.Table = db.Outbox[0].Table
		case (s.Table == "") == (s.Prefix == ""):
			return &usageError{errors.New("say where the sample comes from, with either --table or --prefix")}
		case s.Table != "":
			schema, table, _ := input.Table(s.Table) // a pattern may match a name with a dot
			s.Table = schema + "." + table
		}
		// A row is longer as JSON than as a record, and a sample may show what becomes of one that is too large.
		limit := max(64<<20, 4*config.For(cfg, db).Kafka.MaxRecord)
		switch *from {
		case "":
			err = errors.New("name a file, or - for standard input")
		case "-":
			if cmd.Flag("config").Value.String() == fromStdin {
				return &usageError{errors.New("standard input cannot have both the configuration and the sample")}
			}
			s.JSON, err = input.ReadAtMost("standard input", cmd.InOrStdin(), int64(limit), limit.String())
		default:
			s.JSON, err = readSample(*from, limit)
		}
		if err != nil {
			return &usageError{fmt.Errorf("--sample: %w", err)}
		}
		return sample.Print(cmd.Context(), cmd.openLogging(cmd.ErrOrStderr(), cfg, db), s, cmd.OutOrStdout())
	}
	return cmd
}

func readSample(path string, limit config.Size) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	return input.ReadAtMost(path, file, int64(limit), limit.String())
}
