package sequences

import "cmp"

// A source is the way in which walferry learns of rows.
type source interface {
	// configure adds its keys to an entry of databases.
	configure(database object)
	// confirmed reports whether the bridge is past the last event.
	confirmed() bool
	// free reports whether no bridge holds the source.
	free() bool
	// lose destroys the place that the bridge would continue from.
	lose()
	// include and exclude decide whether the source has the rows that a table gets from now on.
	include(table string)
	exclude(table string)
}

// wal is a replication slot with its publication.
type wal struct{ w *world }

func newWAL(w *world) source { return &wal{w} }

func (s *wal) configure(database object) {
	database["slot"], database["publication"] = s.w.name, "walferry"
	if s.w.options[retain] {
		database["retain"] = object{"max_age": "1h"}
	}
}

func (s *wal) confirmed() bool {
	return query[bool](s.w, "select exists (select from pg_replication_slots where slot_name = $1 and confirmed_flush_lsn >= $2::text::pg_lsn)",
		s.w.name, cmp.Or(s.w.lastEvent, "0/0"))
}

func (s *wal) free() bool {
	return query[bool](s.w, "select not exists (select from pg_replication_slots where slot_name = $1 and active)", s.w.name)
}

func (s *wal) lose() {
	s.w.exec("select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1", s.w.name)
}

func (s *wal) include(table string) { s.w.exec("alter publication walferry add table " + table) }
func (s *wal) exclude(table string) { s.w.exec("alter publication walferry drop table " + table) }
