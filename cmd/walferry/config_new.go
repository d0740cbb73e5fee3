package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/confignew"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
)

func configNewCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "new",
		Short: "Write a short configuration file to start with",
		Long: "Write a short configuration file. An existing file is not replaced. walferry.example.yaml describes all options.\n\n" +
			"The file publishes the type of each event in the header eventType. It keeps 24 hours of WAL for replays, but at most about 1 GiB.\n\n" +
			"If you already have an outbox table, pass --table: walferry inspects it and chooses the columns. " +
			"The table is then external: your migrations create and index it, and walferry never does. If walferry's role does not exist yet, " +
			"add --admin-dsn. Without --table, an existing table outbox is external too, unless it has the columns and defaults that init creates.\n\n" +
			"In a script, pass --name. With the same name, the new file reuses the slot, also at another address. Each destination needs its own name. " +
			"Without --name, if the database can be reached and has a deployment, a file for the same table and destination gets its name, slot and publication. " +
			"Any other file begins a second deployment, while the first one keeps its unsent events and its WAL.\n\n" +
			"If the database can be reached and the table does not exist, the file has keep: 7d and time_column: walferry_order. Otherwise they are comments.\n\n" +
			"Keys that you added or changed by hand are not carried over. For a webhook, set WALFERRY_WEBHOOK_SECRET, or each call generates a new secret. " +
			"If the database cannot be reached, the file gets the default slot name, which init refuses if the deployment has another slot.\n\n" +
			"WALFERRY_DSN, WALFERRY_BROKERS, WALFERRY_TABLE and WALFERRY_TOPIC are the defaults of the flags with those names.",
		Example: "  walferry config new --name shop --dsn \"$DSN\" --brokers kafka:9092\n" +
			"  walferry config new --dsn \"$DSN\" --table public.events\n" +
			"  walferry config new --dsn \"$DSN\" --sink nats --url nats://127.0.0.1:4222\n" +
			"  walferry config new --dsn \"$DSN\" --sink file\n" +
			"  walferry config new --dsn \"$DSN\" --source poll --table outbox_events\n" +
			"  walferry config new --dsn 'postgres://walferry:${PASSWORD}@db/shop' --config -",
		Args: noArgs,
	})
	path, admin := newFileFlag(cmd), adminFlags(cmd)
	name := cmd.Flags().String("name", "", "`name` of the deployment to continue or to begin")
	dsn := cmd.Flags().String("dsn", "", "`DSN` of the database, with walferry's own role")
	table := cmd.Flags().String("table", "", "outbox `table` that exists, as schema.table")
	topic := cmd.Flags().String("topic", "", "`topic` of the events, which may have columns such as {type}")
	brokers := cmd.Flags().String("brokers", "", "brokers of Kafka, as `host:port`, with commas between them")
	sink := cmd.Flags().String("sink", "kafka", "`broker` that gets the events: kafka, nats, rabbitmq, webhook, sqs, sns or file")
	url := cmd.Flags().String("url", "", "`URL` of the server, with --sink nats, rabbitmq or webhook; of the queue, with sqs; the ARN of the topic, with sns; with --sink file, a path or - (default events.ndjson)")
	source, timeout := sourceFlags(cmd), timeoutFlag(cmd, time.Minute)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := checkNameFlag(cmd, *name); err != nil {
			return err
		}
		given := confignew.Flags{DSN: *dsn, Brokers: *brokers, Table: *table, Topic: *topic, URL: *url}
		if cmd.Flags().Changed("sink") {
			given.Sink = *sink
		}
		referred, err := given.Fill(os.LookupEnv)
		if err != nil {
			return &configError{err}
		}
		file := confignew.New(given.DSN, given.Brokers, given.Table, given.Topic)
		if err := file.ChooseSink(given.Sink, given.URL, given.Brokers != ""); err != nil {
			return &usageError{err}
		}
		referred = append(referred, file.ChooseSecret(os.LookupEnv)...)
		if err := source(file); err != nil {
			return err
		}
		cfg, err := parseNew(*path, file)
		if err != nil {
			return err
		}
		printChoices(cmd, confignew.SinkNotes(cfg.Sink))
		file.NameAfter(cfg.Databases[0])
		file.Succeed(os.LookupEnv)
		if *name != "" {
			file.SetName(*name)
		}
		cfg.Databases[0].Name = file.Name
		administrator, err := admin(cfg.Databases)
		if err != nil {
			return err
		}
		o := withAdmin(cmd.openLogging(io.Discard, cfg, cfg.Databases[0]), administrator)
		ctx, stop := within(cmd, *timeout)
		defer stop()
		if given.DSN != "" {
			printChoices(cmd, file.ChooseNames(ctx, o))
		}
		if cmd.Flags().Changed("table") {
			choices, err := file.Fit(ctx, o)
			printChoices(cmd, choices)
			if err != nil {
				return err
			}
		} else if given.DSN != "" {
			printChoices(cmd, file.LookAtTable(ctx, o))
		}
		if err := writeNew(cmd, *path, file.YAML()); err != nil {
			return err
		}
		for _, variable := range referred {
			printf(fitted(cmd.ErrOrStderr()), "keep %s set: the file refers to it, because it may have a password\n", variable)
		}
		if _, err := parseNew(*path, file); err != nil { // an invalid configuration is still written, so that the user can complete it
			return err
		}
		printStepAfterNew(cmd, *path)
		return nil
	}
	return cmd
}

func checkNameFlag(cmd *command, name string) error {
	if cmd.Flags().Changed("name") && !config.IsEntryName(name) {
		return &usageError{errors.New("--name must be 1 to 63 of a-z, 0-9, _ and -")}
	}
	return nil
}

// printStepAfterNew names the command to run with a new configuration, unless that was only printed.
func printStepAfterNew(cmd *command, path string) {
	if path == "-" {
		return
	}
	command := "walferry init"
	if cmd.Flags().Changed("admin-dsn") || cmd.Flags().Changed("admin-dsn-file") { // walferry's role may not exist yet
		command += " --admin-dsn ADMIN_DSN"
	}
	if cmd.Flags().Changed("config") {
		command = hint.Target{File: path}.Command(command)
	}
	printf(fitted(cmd.ErrOrStderr()), "next: `%s`\n", command)
}

func parseNew(path string, file *confignew.File) (*config.Config, error) {
	cfg, err := config.Parse(path, []byte(file.YAML()), os.LookupEnv)
	if err != nil {
		return nil, &configError{err}
	}
	return cfg, nil
}

func printChoices(cmd *command, lines []confignew.Line) {
	for _, line := range lines {
		printf(fitted(cmd.ErrOrStderr()), "%-14s %s\n", line.Label, line.Text)
	}
}

// writeNew writes text to a new file, or to standard output if path is "-". Only the owner can read the file, because it may hold a password.
func writeNew(cmd *command, path, text string) error {
	if path == "-" {
		printRaw(cmd.OutOrStdout(), text)
		return nil
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return &usageError{fmt.Errorf("%s exists already: choose another file with --config", path)}
	}
	if err == nil {
		_, err = f.WriteString(text)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("write the configuration: %w", err)
	}
	printf(fitted(cmd.ErrOrStderr()), "wrote %s\n", path)
	return nil
}
