package pgstate

import "context"

// A person may delete dead letters with SQL, and their outbox rows would then look delivered. So the store counts the letters that were ever added.
// The count is the epoch of a row in the table writers, which earlier versions ignore, and which Drop deletes together with the letters.
const countJob = "'letters/1'"

// countSQL is a WITH query that counts a letter of owner $1 if the query added has a row.
const countSQL = `counted as (insert into walferry_state.writers as w select $1, ` + countJob + `, 1 from added
	on conflict (owner, job) do update set epoch = w.epoch + 1)`

// countEarlier includes the letters that an earlier version has added without counting them.
func (l *link) countEarlier(ctx context.Context) error {
	return l.query(ctx, `with counted as (insert into walferry_state.writers as w
			select owner, `+countJob+`, count(*) from walferry_state.dead_letters where owner = $1 group by owner
			on conflict (owner, job) do update set epoch = excluded.epoch where w.epoch < excluded.epoch)
		select `+durably, []any{l.store.Key}, []any{nil}, nil)
}

// Expired implements state.Expiring.
func (q Letters) Expired(ctx context.Context) (deleted int64, err error) {
	l := q.Store.link()
	defer l.Close()
	err = l.query(ctx, `select greatest(0, epoch - (select count(*) from walferry_state.dead_letters where owner = $1))
		from walferry_state.writers where owner = $1 and job = `+countJob, []any{q.Store.Key}, []any{&deleted}, nil)
	return deleted, unlessMissing(err)
}
