package confignew

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/quote"
)

// ChooseExternal is for a file that is not fitted to a table. If its table exists, and is not one that `walferry init` creates, it makes the
// table external, so that `walferry drop --tables` leaves it. Call ChooseNames first.
func (f *File) ChooseExternal(ctx context.Context, db database.DB) []Line {
	_, published := db.Tables()
	// The tables of a pattern are never dropped. notInspected has the note about an unreachable database.
	if len(published) == 0 || f.unreachable {
		return nil
	}
	outbox := db.Database.Outbox[0]
	flag := quote.Command("--table %s", outbox.Table)
	unknown := []Line{{"note", fmt.Sprintf("if your application has created %s, write this file again with %s", outbox.Table, flag)}}
	var tables []*columnguess.Table
	err := look(ctx, db, func(ctx context.Context, conn *pgx.Conn) (err error) {
		tables, err = columnguess.Read(ctx, conn, published[0])
		return err
	})
	if err != nil {
		return unknown
	}
	configured := slices.Concat(published[0].Columns, []string{outbox.Progress.Column})
	if len(tables[0].Columns) == 0 || tables[0].LooksCreatedByInit(configured) {
		return nil
	}
	f.external = true
	note := fmt.Sprintf("table %s exists, and differs from the one that init creates. It gets external: true, so walferry never drops it. "+
		"To fit the file to its columns, delete the file, and repeat this command with %s", outbox.Table, flag)
	if f.Polls {
		note += ". Polling may then mark its rows as sent, so use an empty database for a trial"
	}
	return []Line{{"note", note}}
}
