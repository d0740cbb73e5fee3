package decode

import (
	"bytes"
	"hash/maphash"
	"slices"
)

// Only inserts are events, so an UPDATE that changes a configured column comes too late. Postgres sends the old values only with REPLICA IDENTITY FULL.
// For other tables, the Decoder remembers hashes of the latest rows.

// remembered is how many rows a Decoder remembers at most. A row takes the place of an earlier one whose key has the same remainder.
const remembered = 1024

// fingerprint is what is remembered of a row. The payload is apart, because Postgres leaves a large value out of an UPDATE that has not changed it.
type fingerprint struct{ key, payload, rest uint64 }

// updates compares updated rows with what was inserted.
type updates struct {
	seed     maphash.Seed
	rows     [remembered]fingerprint
	old, new tuple
}

// tuple has the values of a row by index in Table.Columns.
type tuple []value

type value struct {
	text      []byte // nil for NULL, and for a column that the table does not have
	unchanged bool   // Postgres has left the value out
}

// rememberInsert notes the row that rel has just read.
func (d *Decoder) rememberInsert(oid uint32, rel *relation) {
	if d.cfg.Updated == nil {
		return
	}
	if d.updates == nil {
		d.updates = &updates{seed: maphash.MakeSeed()}
	}
	u := d.updates
	u.new = u.new.reset(rel)
	for n, i := range rel.columns {
		if i >= 0 && !rel.layout.Columns[i].Unused {
			u.new[i].text = *rel.values[n]
			u.new[i].unchanged = d.omitted != nil && d.omitted[i] > 0 // what was cut cannot be compared
		}
	}
	f := u.fingerprint(oid, rel, u.new)
	u.rows[f.key%remembered] = f
}

// update calls Config.Updated if an UPDATE is known to have changed a configured column. It ignores a message that Abridge has cut.
func (d *Decoder) update(r *reader) {
	oid := r.uint32()
	rel := d.relations[oid]
	if d.cfg.Updated == nil || rel == nil || rel.source < 0 {
		return
	}
	if d.updates == nil {
		d.updates = &updates{seed: maphash.MakeSeed()}
	}
	if d.updates.changes(r, oid, rel) {
		d.cfg.Updated(rel.layout.Schema + "." + rel.layout.Table)
	}
}

func (u *updates) changes(r *reader, oid uint32, rel *relation) bool {
	u.old, u.new = u.old.reset(rel), u.new.reset(rel)
	first := r.uint8()
	kind := first
	if first == 'O' || first == 'K' { // the old row, or its key
		if !u.old.read(r, rel) {
			return false
		}
		kind = r.uint8()
	}
	if kind != 'N' || !u.new.read(r, rel) {
		return false
	}
	if first == 'O' {
		return u.new.differs(u.old)
	}
	now := u.fingerprint(oid, rel, u.new)
	before := &u.rows[now.key%remembered]
	if before.key != now.key {
		return false
	}
	payload, rest := replace(&before.payload, now.payload), replace(&before.rest, now.rest)
	return payload || rest
}

// replace stores a hash, and reports whether it differs from the stored one. 0 means that it is not known.
func replace(stored *uint64, now uint64) (differs bool) {
	if now != 0 {
		differs, *stored = *stored != 0 && *stored != now, now
	}
	return differs
}

// fingerprint hashes a row. Its key has the types too, because a new type may print the same value differently.
func (u *updates) fingerprint(oid uint32, rel *relation, t tuple) fingerprint {
	mix := func(sum, next uint64) uint64 { return (sum ^ next) * 0x100000001b3 } // as in FNV
	f, partial := fingerprint{key: uint64(oid), rest: 1}, false
	for i, v := range t {
		hash := uint64(1)
		if v.text != nil {
			hash = maphash.Bytes(u.seed, v.text)
		}
		switch f.key = mix(f.key, uint64(rel.layout.Types[i].OID)); {
		case i == RoleID:
			f.key = mix(f.key, hash)
		case i != RolePayload:
			f.rest, partial = mix(f.rest, hash), partial || v.unchanged
		case !v.unchanged:
			f.payload = hash
		}
	}
	if partial {
		f.rest = 0
	}
	return f
}

func (t tuple) reset(rel *relation) tuple {
	n := len(rel.layout.Columns)
	t = slices.Grow(t[:0], n)[:n]
	clear(t)
	return t
}

// read reads the values of a row, and reports whether it is complete.
func (t tuple) read(r *reader, rel *relation) bool {
	if int(r.uint16()) != len(rel.columns) {
		return false
	}
	for _, i := range rel.columns {
		kind := r.uint8()
		v := value{unchanged: kind == 'u'}
		if kind == 't' {
			v.text = r.next(int(int32(r.uint32())))
		}
		if i >= 0 && !rel.layout.Columns[i].Unused {
			t[i] = v
		}
	}
	return !r.short
}

func (t tuple) differs(old tuple) bool {
	for i, v := range t {
		if !v.unchanged && !old[i].unchanged && (!bytes.Equal(v.text, old[i].text) || (v.text == nil) != (old[i].text == nil)) {
			return true
		}
	}
	return false
}
