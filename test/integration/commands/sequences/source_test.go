package sequences

import "cmp"

// A source is the way in which walferry learns of rows.
type source interface {
	supports(option) bool
	// columns returns what its tables need besides the columns of an event, each after a comma.
	columns() string
	// configure adds its keys to an entry of databases.
	configure(entry object)
	// confirmed reports whether the bridge is past the last event.
	confirmed() bool
	// free reports whether no bridge holds the source.
	free() bool
}

// wal is a replication slot with its publication.
type wal struct {
	db   *database
	slot string
}

func newWAL(w *world) source { return &wal{w.db, w.name} }

func (*wal) supports(option) bool { return true }
func (*wal) columns() string      { return "" }

func (s *wal) configure(entry object) {
	entry["slot"], entry["publication"] = s.slot, "walferry"
}

func (s *wal) confirmed() bool {
	return query[bool](s.db, "select exists (select from pg_replication_slots where slot_name = $1 and confirmed_flush_lsn >= $2::text::pg_lsn)",
		s.slot, cmp.Or(s.db.lastEvent, "0/0"))
}

func (s *wal) free() bool {
	return query[bool](s.db, "select not exists (select from pg_replication_slots where slot_name = $1 and active)", s.slot)
}

// lose destroys the place that the bridge would continue from.
func (s *wal) lose() {
	s.db.exec("select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1", s.slot)
}

// include and exclude decide whether the slot has the rows that a table gets from now on.
func (s *wal) include(table string) { s.db.exec("alter publication walferry add table " + table) }
func (s *wal) exclude(table string) { s.db.exec("alter publication walferry drop table " + table) }
