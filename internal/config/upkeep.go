package config

import "time"

// leastKeep is the lowest value of keep. Claim checks, recoveries and repairs need the rows for a while.
const leastKeep = time.Minute

// upkeep checks the options audit and keep.
func (d validator) upkeep(path string, c *Config, db *Database) {
	d.must(db.Keep == 0 || db.Keep >= leastKeep, path+".keep", "be at least 1m, or 0s to delete nothing")
	check := func(key string, on bool) {
		switch {
		case !on:
		case c.lacksState() != "":
			d.errorf(path+"."+key, "needs %s: walferry records there what it has delivered", c.lacksState())
		case len(db.Outbox)+len(db.Patterns) == 0:
			d.warnf(path+"."+key, "has no effect without an outbox table: logical messages have no rows")
		}
	}
	check("audit", db.Audit)
	check("keep", db.Keep != 0)
}
