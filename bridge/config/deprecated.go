// Package config reads walferry's configuration file.
//
// Deprecated: Run the command walferry, or set the fields of bridge.Options.
package config

import (
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/config"
)

//nolint:revive // the targets of the aliases have the documentation
type (
	Admin      = config.Admin
	Checkpoint = config.Checkpoint
	Columns    = config.Columns
	Config     = config.Config
	Database   = config.Database
	Error      = config.Error
	Errors     = config.Errors
	Kafka      = config.Kafka
	Log        = config.Log
	Messages   = config.Messages
	Outbox     = config.Outbox
	Retain     = config.Retain
	SASL       = config.SASL
	Secret     = config.Secret
	Size       = config.Size
	TLS        = config.TLS
	Topics     = config.Topics
)

// Load reads and checks a configuration file. It refuses one in which an entry of databases has a destination or a store of its own.
func Load(path string) (*Config, error) { return withOneDestination(config.Load(path)) }

// Parse is Load for the configuration in data. name is for error messages, and env looks up variables.
func Parse(name string, data []byte, env func(string) (string, bool)) (*Config, error) {
	return withOneDestination(config.Parse(name, data, env))
}

// withOneDestination is for programs that copy Config.Kafka into bridge.Options. They would send the events of such an entry to the wrong place.
func withOneDestination(cfg *Config, err error) (*Config, error) {
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(cfg.Databases, config.HasOwnSections); i >= 0 {
		return nil, fmt.Errorf("database %s has its own kafka, sink, state, delivery or checkpoint, which only the command walferry supports", cfg.Databases[i].Name)
	}
	return cfg, nil
}

// IsName reports whether text may name a database or a saved checkpoint.
func IsName(text string) bool { return config.IsName(text) }
