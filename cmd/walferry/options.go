package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/wiring"
)

// configError reports a configuration that cannot be used.
type configError struct{ error }

func (e *configError) Unwrap() error { return e.error }

// loadConfig loads the configuration that --config names.
func loadConfig(cmd *command) (*config.Config, error) {
	path := cmd.Flag("config").Value.String()
	cfg, err := readConfig(path, chosenNames(cmd))
	if errors.Is(err, fs.ErrNotExist) {
		if isDSN(path) {
			err = errors.New("--config needs a file, not a connection string")
		}
		err = fmt.Errorf("%w (hint: `walferry config new` writes one, --config names another)", err)
	}
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w (hint: walferry runs as user %d; with docker run, add --user \"$(id -u)\")", err, os.Getuid())
	}
	if err != nil {
		return nil, &configError{err}
	}
	cmd.advisor.use(cfg, givenFile(cmd))
	return cfg, nil
}

// choiceFlags adds the flags that chosen reads: --config, and --database with shell completion.
func choiceFlags(cmd *command) {
	configFlag(cmd)
	cmd.Flags().String("database", "", "only the database with this `name`")
	_ = cmd.RegisterFlagCompletionFunc("database", cmd.databaseNames) // it fails only for an unknown flag
}

// choicesFlags is choiceFlags for a command whose --database may be repeated, and may have *.
func choicesFlags(cmd *command) {
	configFlag(cmd)
	cmd.Flags().StringSlice("database", nil, "only the databases with this `name`; may be repeated, and * stands for any text")
	_ = cmd.RegisterFlagCompletionFunc("database", cmd.databaseNames) // it fails only for an unknown flag
}

// chosenNames returns the values of --database.
func chosenNames(cmd *command) []string {
	if name, _ := cmd.Flags().GetString("database"); name != "" { // it fails unless the flag takes one value
		return []string{name}
	}
	names, _ := cmd.Flags().GetStringSlice("database")
	return names
}

// chosen loads the configuration and returns the databases that --database names, or else all. It fails if one of them lacks what the
// command needs.
func chosen(cmd *command, needs need) (cfg *config.Config, databases []config.Database, err error) {
	if cfg, err = loadConfig(cmd); err != nil {
		return nil, nil, err
	}

	names := chosenNames(cmd)
	for _, name := range names {
		takesPatterns := isList(cmd.Flag("database"))
		matches := func(db config.Database) bool {
			return db.Name == name || takesPatterns && config.Chooses([]string{name}, db.Name)
		}
		if !slices.ContainsFunc(cfg.Databases, matches) {
			return nil, nil, &usageError{fmt.Errorf("--database: the configuration has no database %s", shown(name))}
		}
	}
	for _, db := range cfg.Databases {
		if config.Chooses(names, db.Name) {
			databases = append(databases, db)
		}
	}
	if len(names) > 0 && len(databases) == 1 {
		cmd.advisor.turnTo(databases[0].Name)
	}

	able, err := needs.check(cfg, databases)
	if err != nil && len(able) > 0 {
		err = fmt.Errorf("%w (hint: add --database with one of: %s)", err, finding.Some(config.Names(able)))
	}
	if err != nil {
		return nil, nil, err
	}
	return cfg, databases, nil
}

// loadForAll is chosen for `walferry run`, which has no --database.
func loadForAll(cmd *command, needs need) (*config.Config, error) {
	cfg, err := loadConfig(cmd)
	if err == nil {
		_, err = needs.check(cfg, cfg.Databases)
	}
	return cfg, err
}

// chosenOne is chosen for a command that works on one database. It needs --database if the configuration has several.
func chosenOne(cmd *command, needs need) (cfg *config.Config, db config.Database, err error) {
	cfg, databases, err := chosen(cmd, needs)
	if err == nil && len(databases) != 1 {
		err = &usageError{fmt.Errorf("the configuration has %d databases: choose one with --database", len(databases))}
	}
	if err != nil {
		return nil, db, err
	}
	return cfg, databases[0], nil
}

// abilities returns db for questions about what its source and its broker can do.
func abilities(cfg *config.Config, db config.Database) database.DB {
	return wiring.Process{}.OpenEntry(cfg, db, warnings(cfg, os.Stderr))
}

// warnings returns a logger that writes only warnings and errors to w.
func warnings(cfg *config.Config, w io.Writer) zerolog.Logger {
	log := cfg.Log
	log.Level = "warn"
	return newLogger(log, w)
}

// newLogger returns a logger that writes to out, which must be standard error or a wrapper around it.
func newLogger(cfg config.Log, out io.Writer) zerolog.Logger {
	level, _ := zerolog.ParseLevel(cfg.Level) // the level was validated when the configuration was loaded
	return zerolog.New(logWriter(cfg, out)).Level(level).With().Timestamp().Logger()
}

// logWriter takes a log line of JSON in each Write, and writes it to out in the configured format.
func logWriter(cfg config.Log, out io.Writer) io.Writer {
	out = rewriter{out, quote.JSON}
	if cfg.Format != "json" && columns(os.Stderr) > 0 {
		return terminalLog(os.Stderr, out)
	}
	if cfg.Format == "pretty" || cfg.Format == "auto" && isTerminal(os.Stderr) {
		out = zerolog.ConsoleWriter{Out: out, TimeFormat: time.TimeOnly, FormatPrepare: quoteMessage}
	}
	return out
}

// withAdmin returns db with an administrator's connection config, which may be nil. It opens db again, because its store uses that role too.
func withAdmin(db database.DB, admin *pgx.ConnConfig) database.DB {
	return db.Reopen(func(s *database.Settings) { s.Admin = admin })
}
