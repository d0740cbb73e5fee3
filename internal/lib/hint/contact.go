package hint

// ContactError is a failure to connect to a server, to log in, or to stay within a limit, with advice
// that names the setting. Unlike an *Error, it has the class of Err, because a server that restarts may
// fail in the same way as a wrong setting.
type ContactError struct {
	Reason string
	Hint   string
	Err    error
}

func (e *ContactError) Error() string { return e.Reason }

func (e *ContactError) Unwrap() error { return e.Err }

// Contact returns err as a *ContactError with the same text.
func Contact(hint string, err error) error {
	return &ContactError{Reason: err.Error(), Hint: hint, Err: err}
}
