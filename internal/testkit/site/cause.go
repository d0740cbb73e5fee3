package site

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// AwaitCause waits until `status` and `doctor` fail with the same cause: beside each of the instances, and where no admin server answers.
// `status` must have it in its first line. It returns what each command has printed.
func (s *Site) AwaitCause(cause string, instances ...*Process) (said []string) {
	s.T.Helper()
	env, places := s.Env, []string{""}
	defer func() { s.Env = env }()
	for _, p := range instances {
		places = append(places, p.Admin)
	}
	Await(s.T, "the cause "+cause, func() error {
		var commands []*Process
		for _, admin := range places {
			s.Env = append(slices.Clip(env), adminVariable+"="+admin)
			commands = append(commands, s.Start("status"), s.Start("doctor"))
		}
		var wrong []error
		said = nil
		for n, p := range commands {
			code, name := p.Wait(), p.Cmd.Args[1]
			text := p.Stdout()
			said = append(said, text)
			if name == "status" {
				text, _, _ = strings.Cut(text, "\n")
			}
			if code != 1 || !strings.Contains(text, cause) {
				wrong = append(wrong, fmt.Errorf("%s with admin.listen %q does not fail with it", name, places[n/2]))
			}
		}
		return errors.Join(wrong...)
	})
	return said
}
