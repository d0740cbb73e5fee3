package setup

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
)

// With allow_null_key, the table that init creates takes rows without a key.
func TestTheTableAllowsNullKeys(t *testing.T) {
	table := decode.Table{Schema: "public", Name: "outbox", Columns: decode.DefaultColumns()}
	if sql := tableSQL(table, config.Outbox{}, 180000); !strings.Contains(sql, `"aggregateid" varchar(255) NOT NULL`) {
		t.Errorf("without allow_null_key: %s", sql)
	}
	table.Columns[decode.RoleAggregateID].Nullable = true
	if sql := tableSQL(table, config.Outbox{}, 180000); !strings.Contains(sql, "\"aggregateid\" varchar(255),\n") {
		t.Errorf("with allow_null_key: %s", sql)
	}
}
