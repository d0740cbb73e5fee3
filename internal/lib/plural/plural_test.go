package plural

import (
	"testing"
)

func TestSprintf(t *testing.T) {
	for got, want := range map[string]string{
		Sprintf("%d row{|s}", 0):                                    "0 rows",
		Sprintf("%d row{|s} of %s {is|are} old", int64(1), "{a|b}"): "1 row of {a|b} is old",
		Sprintf("%d row{|s}, 5%% in %2d table{|s}", 2, uint8(1)):    "2 rows, 5% in  1 table",
		Sprintf("%d topic{|s} like {type}", 1):                      "1 topic like {type}",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
