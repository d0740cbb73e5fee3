package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/wiring"
)

func configNewCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "new",
		Short: "Write a configuration file that has every key, with its default and what it does",
		Long: "Write a configuration file that has every key, with its default and what it does. An existing file is not replaced.\n" +
			"Only retain differs from its default: Postgres keeps 24 hours of WAL for `walferry replay`, and at most 1 GiB.\n" +
			"With --table, look at an outbox table that exists, and choose its columns by their names. This needs no right on the\n" +
			"table. If walferry's role does not exist yet, add --admin-dsn.",
		Example: "  walferry config new --dsn postgres://walferry:secret@127.0.0.1/shop --brokers 127.0.0.1:9092\n" +
			"  walferry config new --dsn 'postgres://walferry:${PASSWORD}@db/shop' --table public.events\n" +
			"  walferry config new --config -       # to standard output",
		Args: noArgs,
	}
	path, admin := configFlag(cmd), adminFlags(cmd)
	flags := map[string]*string{
		"databases[0].dsn":             cmd.Flags().String("dsn", "", "`DSN` of the database, with walferry's own role"),
		"databases[0].outbox[0].table": cmd.Flags().String("table", "", "outbox `table` that exists, as schema.table"),
		"kafka.brokers":                cmd.Flags().String("brokers", "", "brokers of Kafka, as `host:port`, with commas between them"),
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		values := map[string]string{"databases[0].retain.max_bytes": "1GiB", "databases[0].retain.max_age": "24h"}
		for key, value := range flags {
			if *value != "" {
				values[key] = *value
			}
		}
		_, cfg, err := newConfig(*path, values)
		if err != nil {
			return err
		}
		if name := labelOf(cfg.Databases[0]); name != "" {
			values["databases[0].name"] = name
		}
		if cmd.Flags().Changed("table") {
			o := options(cfg, cfg.Databases[0])
			if o.Admin, err = admin(cfg.Databases); err != nil {
				return err
			}
			found, err := lookAtTable(cmd, o)
			if err != nil {
				return err
			}
			maps.Copy(values, found)
		}
		text, _, invalid := newConfig(*path, values)
		if err := writeNew(cmd, *path, text); err != nil {
			return err
		}
		return invalid // an invalid configuration is still written, so that the user can complete it
	}
	return cmd
}

// newConfig puts values into the example configuration, and returns the YAML and its parsed form. If validation fails, it still returns the YAML.
func newConfig(path string, values map[string]string) (text string, cfg *config.Config, err error) {
	if text, err = config.New(values); err != nil {
		return "", nil, err
	}
	if cfg, err = config.Parse(path, []byte(text), os.LookupEnv); err != nil {
		return text, nil, &configError{err}
	}
	return text, cfg, nil
}

// labelOf derives a valid value for the configuration key databases[].name from the Postgres database name in db's DSN.
func labelOf(db config.Database) string {
	conn, err := db.ConnConfig()
	if err != nil {
		return "" // config.Parse has already reported the invalid DSN
	}
	label := regexp.MustCompile(`[^a-z0-9_-]+`).ReplaceAllString(strings.ToLower(conn.Database), "-")
	return label[:min(len(label), 63)]
}

// lookAtTable derives configuration values from the column names of the first outbox table, and prints the column mapping that it chose.
func lookAtTable(cmd *cobra.Command, o wiring.Options) (map[string]string, error) {
	ctx, stop := within(cmd, time.Minute)
	defer stop()
	columns, err := setup.Columns(ctx, o)
	if err != nil {
		return nil, err
	}
	values, unused := config.ForTable(columns)
	for _, role := range decode.Roles[:decode.StandardRoles] {
		column := values[config.ColumnKey(role.Name)]
		if column == "" {
			column = "none"
		}
		printf(cmd.ErrOrStderr(), "%-14s %s\n", role.Name, column)
	}
	if len(unused) > 0 {
		printf(cmd.ErrOrStderr(), "%-14s %s\n", "not published", strings.Join(unused, ", "))
	}
	return values, nil
}

// writeNew writes text to a new file, or to standard output if path is "-". Only the owner can read the file, because it may hold a password.
func writeNew(cmd *cobra.Command, path, text string) error {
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
	printf(cmd.ErrOrStderr(), "wrote %s\n", path)
	return nil
}
