package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/walferry/walferry/internal/commands/confignew"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/config/input"
)

const (
	defaultFile = "walferry.yaml"
	// Values of --config that are no files. No argument can have a NUL.
	fromStdin, fromEnvironment = "-", "\x00environment"

	adminListenVariable = "WALFERRY_ADMIN_LISTEN"
	defaultFileVariable = "WALFERRY_DEFAULT_CONFIG"
)

// configFlag adds the --config flag to a command that reads the configuration. If nothing names a file and there is no walferry.yaml,
// it takes the default file of the container image if that exists, or else WALFERRY_DSN.
func configFlag(cmd *command) *string {
	path := fileFlag(cmd, "configuration `file`, or - for standard input; also WALFERRY_CONFIG")
	switch fallback := os.Getenv(defaultFileVariable); {
	case os.Getenv("WALFERRY_CONFIG") != "" || !missing(defaultFile):
	case fallback != "" && !missing(fallback):
		*path = fallback
	case os.Getenv(confignew.DSNVariable) != "":
		*path = fromEnvironment
	}
	return path
}

// givenFile returns the value of --config, or "" if cmd was run without it.
func givenFile(cmd *command) string {
	if flag := cmd.Flags().Lookup("config"); flag.Changed {
		return flag.Value.String()
	}
	return ""
}

func missing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// newFileFlag adds the --config flag to a command that writes the configuration.
func newFileFlag(cmd *command) *string {
	return fileFlag(cmd, "configuration `file`, or - for standard output; also WALFERRY_CONFIG")
}

func fileFlag(cmd *command, usage string) *string {
	path := cmd.Flags().StringP("config", "c", defaultFile, usage)
	_ = cmd.MarkFlagFilename("config", "yaml", "yml") // enables shell completion; fails only for an unknown flag
	*path = cmp.Or(os.Getenv("WALFERRY_CONFIG"), *path)
	return path
}

// adminListenFlag adds --admin-listen to cmd. It sets the variable that all commands read.
func adminListenFlag(cmd *command) {
	cmd.Flags().Func("admin-listen", "`address` that replaces admin.listen; also "+adminListenVariable, func(address string) error {
		return os.Setenv(adminListenVariable, address)
	})
}

// sourceName names what a value of --config stands for.
func sourceName(path string) string {
	switch path {
	case fromStdin:
		return "standard input"
	case fromEnvironment:
		return "the environment"
	}
	return path
}

// readConfig reads the configuration that a value of --config stands for. entries are those of config.ParseFor.
func readConfig(path string, entries []string) (cfg *config.Config, err error) {
	switch path {
	case fromEnvironment:
		cfg, err = confignew.FromEnvironment(os.LookupEnv)
	case fromStdin:
		var data []byte
		if data, err = input.Read(sourceName(path), os.Stdin); err == nil {
			cfg, err = config.ParseFor(entries, sourceName(path), data, os.LookupEnv)
		}
	default:
		cfg, err = config.LoadFor(entries, path)
	}
	if address, set := os.LookupEnv(adminListenVariable); set && err == nil {
		cfg.Admin.Listen = address
		if !config.IsListen(address) {
			return nil, fmt.Errorf(`--admin-listen and %s must be host:port such as 127.0.0.1:9400, or "" to turn it off, not %s`, adminListenVariable, shown(address))
		}
	}
	return cfg, err
}
