package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
)

// State says where checkpoints, decisions and dead letters are kept if the sink cannot keep them.
type State struct {
	// Store is postgres for tables in the schema walferry_state. A sink.file must then be a path. Default "": Kafka keeps the state of its
	// events, which needs transactions and compaction, and a file has only its checkpoint, in FILE.checkpoint.
	Store string `yaml:"store" enum:"postgres"`
	// DSN, DSNFile, Password and PasswordFile lead to the database of those tables, like the options of [Database]. Default: the database of the events.
	DSN          Secret `yaml:"dsn"`
	DSNFile      string `yaml:"dsn_file"`
	Password     Secret `yaml:"password"`
	PasswordFile string `yaml:"password_file"`
	RDSLogin
}

// StorePostgres is a value of [State.Store].
const StorePostgres = "postgres"

// Elsewhere reports whether the state has a DSN of its own.
func (s State) Elsewhere() bool { return s.DSN != "" || s.DSNFile != "" }

// ConnConfig is [Database.ConnConfig] for the DSN of the state.
func (s State) ConnConfig() (*pgx.ConnConfig, error) {
	config, _, err := s.database().connConfig()
	if err != nil {
		return nil, &SecretsError{fmt.Errorf("state.%w", err)}
	}
	return config, nil
}

func (s State) database() *Database {
	return &Database{DSN: s.DSN, DSNFile: s.DSNFile, Password: s.Password, PasswordFile: s.PasswordFile, RDSLogin: s.RDSLogin}
}

// lacksState returns the option that would give c checkpoints, or "" if it has them.
func (c *Config) lacksState() string {
	switch {
	case c.Checkpoint.Topic != "" || c.State.Store != "":
		return ""
	case c.Sink.File != "":
		return "state.store"
	case !c.Sink.IsKafka(): // the broker keeps them
		return ""
	}
	return "checkpoint.topic"
}

// stateBesideKafka checks the options that need the state in Kafka. If it is elsewhere, there is no checkpoint topic.
func (d validator) stateBesideKafka(c *Config) {
	if c.State.Store == "" || !c.Sink.IsKafka() {
		return
	}
	if c.ExactlyOnce() {
		d.errorf("delivery", "must be at_least_once with state.store: exactly_once commits events and checkpoints together, in Kafka")
	}
	if _, given := d.nodes["checkpoint.topic"]; given && c.Checkpoint.Topic != "" {
		d.errorf("checkpoint.topic", "must be left out with state.store, which keeps the checkpoints")
	}
	c.Checkpoint.Topic = ""
}

func (d validator) state(c *Config) {
	d.stateBesideKafka(c)
	switch {
	case c.State == State{}:
	case c.State.Store == "":
		d.errorf("state.store", "is required for the other keys of state to have an effect")
	case c.Sink.File != "" && IsStream(c.Sink.File):
		d.errorf("state.store", "needs a sink.file that is the path of a regular file: "+
			"a command such as `walferry repair` would print events to its own output, and count them as delivered")
	case c.State.Elsewhere():
		d.connection("state", c.State.database())
	case c.State.Password != "":
		d.errorf("state.password", "needs state.dsn or state.dsn_file")
	case c.State.PasswordFile != "":
		d.errorf("state.password_file", "needs state.dsn or state.dsn_file")
	case c.State.RDSLogin != RDSLogin{}:
		d.errorf("state.aws_iam", "needs state.dsn or state.dsn_file, and so does state.aws_region")
	}
}

// IsFile reports whether a sink.file is set, and is a regular file or will become one.
func IsFile(path string) bool { return path != "" && !IsStream(path) }

// IsStream reports whether a sink.file is an output of the process, a pipe or a device.
func IsStream(path string) bool {
	if dir := filepath.Dir(path); path == "-" || dir == "/dev" || dir == "/dev/fd" || strings.HasPrefix(dir, "/proc/") {
		return true
	}
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular()
}

// notState checks that an outbox table or a pattern is none of the tables of the state, whose rows would become events.
func (d validator) notState(path string, c *Config, table string) {
	schema, name, _ := strings.Cut(table, ".")
	for _, own := range []string{"checkpoints", "dead_letters", "version", "writers"} {
		if c.State.Store != "" && (decode.Table{Schema: schema, Name: name}).Matches("walferry_state", own) {
			d.errorf(path, "must not match walferry_state.%s, where state.store keeps its rows", own)
			return
		}
	}
}
