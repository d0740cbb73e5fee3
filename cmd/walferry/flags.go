package main

import (
	"io"
	"reflect"
	"slices"
	"time"

	"github.com/spf13/pflag"
)

// jsonOutput is the flag --json of a command that prints values of type T. The reference of its fields is generated from T.
type jsonOutput[T any] struct {
	pflag.Value
	on  bool
	cmd *command
}

// jsonFlag adds --json to a command that prints one T.
func jsonFlag[T any](cmd *command) *jsonOutput[T] {
	j := &jsonOutput[T]{cmd: cmd}
	cmd.Flags().BoolVar(&j.on, "json", false, "print the result as JSON")
	f := cmd.Flag("json")
	j.Value, f.Value = f.Value, j
	return j
}

// jsonLinesFlag adds --json to a command that prints a T for each item, such as "event".
func jsonLinesFlag[T any](cmd *command, item string) *jsonOutput[T] {
	j := jsonFlag[T](cmd)
	cmd.Flag("json").Usage = "print a line of JSON for each " + item
	return j
}

// Printed returns T.
func (*jsonOutput[T]) Printed() reflect.Type { return reflect.TypeFor[T]() }

// print prints v, if --json is given.
func (j *jsonOutput[T]) print(v T) error {
	if !j.on {
		return nil
	}
	return printJSON(j.cmd.OutOrStdout(), v)
}

// line prints v as one line, if --json is given.
func (j *jsonOutput[T]) line(v T) error {
	if !j.on {
		return nil
	}
	return jsonEncoder(j.cmd.OutOrStdout()).Encode(v)
}

// textOut returns where cmd prints for people. With --json, that is standard error.
func textOut(cmd *command) io.Writer {
	if on, _ := cmd.Flags().GetBool("json"); on { // false without that flag
		return textErr(cmd)
	}
	return cmd.advisor.text(fitted(cmd.OutOrStdout()), "")
}

// textErr returns standard error, for text that people read.
func textErr(cmd *command) io.Writer { return cmd.advisor.text(fitted(cmd.ErrOrStderr()), "") }

// sayTo returns a function that prints a line about a database.
func sayTo(w io.Writer, database string) func(string) {
	return func(line string) { printf(w, "%s: %s\n", database, line) }
}

// timeoutFlag adds a --timeout. Pass its value to within, or to forEach.
func timeoutFlag(cmd *command, standard time.Duration) *time.Duration {
	return cmd.Flags().Duration("timeout", standard, "give up after this `duration`; 0 means no limit")
}

// aliasFlag adds former as another name of a flag. Use given to ask for either.
func aliasFlag(cmd *command, former, name string) {
	f := cmd.Flag(name)
	value, _ := pflag.UnquoteUsage(f)
	cmd.Flags().Var(f.Value, former, "same as --"+name+" `"+value+"`")
	_ = cmd.Flags().SetAnnotation(former, aliasOf, []string{name}) // it fails only for an unknown flag
}

const aliasOf = "alias of"

// given returns the spelling in which a flag is on the command line, such as "--since", or "" if it is not there.
func given(cmd *command, name string) (spelling string) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.Name == name || slices.Contains(f.Annotations[aliasOf], name) {
			spelling = "--" + f.Name
		}
	})
	return spelling
}

// timeUsage ends the description of a flag that timeFlag parses.
const timeUsage = "`time`, such as 2026-01-31T12:00:00Z, or 45m for 45 minutes ago"
