package database

// Reporter receives those lines of a report that a command does not print one by one. If a field is nil, its lines are reported like any other.
type Reporter struct {
	// Detail receives what needs no action: objects that exist already, intermediate steps, and explanations that `walferry doctor` has too.
	Detail func(string)
	// Granted receives a line for each permission on an object that walferry's role is given.
	Granted func(string)
}
