// Package config reads walferry's configuration file.
//
// Deprecated: Run the command walferry, or set the fields of bridge.Options.
package config

import "github.com/walferry/walferry/internal/config"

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

// Load reads and checks a configuration file.
func Load(path string) (*Config, error) { return config.Load(path) }

// Parse checks the configuration in data. name is for error messages, and env looks up variables.
func Parse(name string, data []byte, env func(string) (string, bool)) (*Config, error) {
	return config.Parse(name, data, env)
}

// IsName reports whether text may name a database or a saved checkpoint.
func IsName(text string) bool { return config.IsName(text) }
