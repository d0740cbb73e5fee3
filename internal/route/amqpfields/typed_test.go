package amqpfields

import (
	"reflect"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

func TestDecode(t *testing.T) {
	for text, want := range map[string]any{
		"true": true, "-2147483648": int32(-1 << 31), "2147483648": int64(1 << 31), "9007199254740993": int64(1<<53 + 1), "2.0": 2.0, "1e3": 1000.0,
		`[null, "ä", {"a": []}]`: []any{nil, "ä", amqp.Table{"a": []any{}}},
	} {
		if got, _, err := Decode[amqp.Table]([]byte(text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %#v and %v, want %#v", text, got, err, want)
		}
	}
	for _, test := range []struct{ text, want string }{
		{"9223372036854775808", "64 bits"},
		{"[1e999]", "64 bits"},
		{strings.Repeat("[", 18) + strings.Repeat("]", 18), "nested"},
		{`{"` + strings.Repeat("n", 256) + `": 1}`, "a name in it"},
		{`["` + strings.Repeat("v", maxTyped) + `"]`, "it has more than"},
	} {
		if _, _, err := Decode[amqp.Table]([]byte(test.text)); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%.30s: got %v, want %s", test.text, err, test.want)
		}
	}
}

func FuzzTypedHeader(f *testing.F) {
	f.Add([]byte(`{"a": [1, 2.5, null, {"b": "c"}], "d": 12345678901}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		value, _, err := Decode[amqp.Table](text)
		if err != nil {
			return
		}
		if err := (amqp.Table{"h": value}).Validate(); err != nil {
			t.Errorf("the client cannot send %q: %v", text, err)
		}
	})
}
