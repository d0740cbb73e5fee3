package main

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/lib/quote"
)

// correctedReplay returns the command line of cmd with a correction, and with all its other flags.
func correctedReplay(cmd *command, c replay.Correction) string {
	words := []string{"walferry replay"}
	var replaced []string
	if c.From != 0 {
		words = append(words, "--from-lsn", c.From.String())
		replaced = append(replaced, "from-lsn", "from", "since", "from-time")
	}
	if c.To != 0 {
		words = append(words, "--to-lsn", c.To.String())
		replaced = append(replaced, "to-lsn")
	}
	if c.FromTable {
		words = append(words, "--from-table")
		replaced = append(replaced, "from-table", "to-lsn") // that can only be empty
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if !slices.Contains(replaced, f.Name) {
			words = append(words, flagWords(f)...)
		}
	})
	return strings.Join(words, " ")
}

// flagWords returns what a person types in a shell to give a flag its value.
func flagWords(f *pflag.Flag) (words []string) {
	name := "--" + f.Name
	if list, isList := f.Value.(pflag.SliceValue); isList {
		for _, value := range list.GetSlice() {
			words = append(words, name, quote.Word(value))
		}
		return words
	}
	switch value := f.Value.String(); f.NoOptDefVal {
	case "":
		return []string{name, quote.Word(value)}
	case value:
		return []string{name}
	default:
		return []string{name + "=" + value}
	}
}
