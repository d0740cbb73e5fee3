package config

// CatchUp says how a backlog of WAL is read.
type CatchUp struct {
	// Mode is auto or off. With auto, temporary copies of the slot decode a backlog, which is faster than the stream. Default off.
	Mode string `yaml:"catch_up" default:"off" enum:"auto|off"`
	// Readers limits how many Postgres processes decode at once: 1 to 8. Default 2.
	Readers int `yaml:"catch_up_readers" default:"2"`
	// After is how much WAL must wait: 256KiB to 16GiB. Default 128MiB.
	After Size `yaml:"catch_up_after" default:"128MiB"`
}

const (
	maxReaders                 = 8
	leastAfter, mostAfter Size = 256 << 10, 16 << 30
)

func (d validator) catchUp(path string, db *Database) {
	c := db.CatchUp
	d.must(1 <= c.Readers && c.Readers <= maxReaders, path+".catch_up_readers", "be from 1 to %d", maxReaders)
	d.must(leastAfter <= c.After && c.After <= mostAfter, path+".catch_up_after", "be from %v to %v", leastAfter, mostAfter)
	if !db.CatchesUp() && c != defaults[CatchUp]() {
		d.warnf(path+".catch_up", "is off, so catch_up_readers and catch_up_after have no effect")
	}
}
