package main

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// refuseSecondValues makes each flag that selects events by one value refuse a different one, in cmd and all its subcommands. pflag would
// keep only the last. That is right for the --since of find and tail, which publish nothing.
func refuseSecondValues(cmd *cobra.Command) {
	flags := cmd.Flags()
	onlyReads := cmd.Name() == "find" || cmd.Name() == "tail"
	for _, name := range []string{"database", "from", "group", "key", "resume", "since", "table", "until", "until-lsn", "where"} {
		lastCounts := onlyReads && name == "since"
		if f := flags.Lookup(name); f != nil && !lastCounts && !isList(f) {
			f.Value = &singleValue{Value: f.Value, name: name}
		}
	}
	flags.VisitAll(func(f *pflag.Flag) {
		for _, name := range f.Annotations[aliasOf] {
			f.Value = flags.Lookup(name).Value
		}
	})
	for _, sub := range cmd.Commands() {
		refuseSecondValues(sub)
	}
}

// isList reports whether a flag may be repeated.
func isList(f *pflag.Flag) bool {
	_, is := f.Value.(pflag.SliceValue)
	return is
}

// singleValue wraps the value of such a flag.
type singleValue struct {
	pflag.Value
	name  string
	isSet bool
}

// Set implements pflag.Value.
func (v *singleValue) Set(text string) error {
	first := v.String()
	if err := v.Value.Set(text); err != nil {
		return err
	}
	if v.isSet && v.String() != first {
		return &secondValueError{v.name}
	}
	v.isSet = true
	return nil
}

// secondValueError has neither value, because a key may be personal data.
type secondValueError struct{ flag string }

func (e *secondValueError) Error() string {
	return "--" + e.flag + " takes one value, but got two different ones"
}
