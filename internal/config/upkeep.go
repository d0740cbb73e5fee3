package config

import "time"

// leastKeep is the lowest value of keep. Claim checks, recoveries and repairs need the rows for a while.
const leastKeep = time.Minute

// upkeep checks the options audit and keep.
func (d validator) upkeep(path string, c *Config, db *Database) {
	d.must(db.Keep == 0 || db.Keep >= leastKeep, path+".keep", "be at least 1m, or 0s to delete nothing")
	check := func(key string, on bool) {
		if on && c.lacksState() != "" {
			d.errorf(path+"."+key, "needs %s: walferry records there what it has delivered", c.lacksState())
		}
	}
	check("audit", db.Audit)
	check("keep", db.Keep != 0)
	hasRows := len(db.Outbox)+len(db.Patterns) > 0
	if db.Audit && c.lacksState() == "" && !hasRows {
		d.warnf(path+".audit", "has no effect without an outbox table: logical messages have no rows")
	}
}
