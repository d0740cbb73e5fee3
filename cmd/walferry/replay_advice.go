package main

import (
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/walferry/walferry/internal/commands/replay"
	"github.com/walferry/walferry/internal/lib/quote"
)

// correctedReplay returns the command line of cmd with a correction, and with all its other flags.
// If cmd works on several databases, entry is the one that the correction is about, and otherwise "".
func correctedReplay(cmd *command, c replay.Correction, entry string) string {
	words := []string{"walferry replay"}
	var replaced []string
	if c.From != 0 {
		words = append(words, "--from", c.From.String())
		replaced = append(replaced, "from", "from-lsn", "since", "from-time")
	}
	if c.To != 0 {
		words = append(words, "--until", c.To.String())
		replaced = append(replaced, "until", "to-lsn", "to-time")
	}
	if c.FromTable {
		words = append(words, "--from-table")
		replaced = append(replaced, "from-table")
	}

	switch {
	case entry == "" || c.Databases != nil:
	case c.From != 0 || c.To != 0: // each entry has its own window
		c.Databases = []string{entry}
	case len(chosenNames(cmd)) == 0: // or else the advice would be completed for one database
		c.Databases = []string{"*"}
	}
	for _, name := range c.Databases {
		words = append(words, "--database", quote.Word(name))
		replaced = append(replaced, "database")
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
