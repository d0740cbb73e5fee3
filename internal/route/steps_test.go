package route

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
)

// withRole returns the message of an event that has a value in a column with that role.
func withRole(t *testing.T, role, value string) (*Message, error) {
	t.Helper()
	columns, ev, m := decode.DefaultColumns(), orderEvent(), &Message{}
	columns[decode.Role(role)].Name = "column"
	layout := decode.NewLayout(decode.Table{Columns: columns}, ev)
	layout.Set(decode.Role(role), []byte(value))
	layout.Finish()
	return m, New(Config{Sources: []Source{{Topic: MustTemplate("t"), Steps: RoleSteps(columns, "at")}}, MaxRecord: 10_000}).Fill(t.Context(), m, ev)
}

func TestFormsOfATimestamp(t *testing.T) {
	want := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for _, text := range []string{
		"2026-03-01 00:00:00+00", "2026-03-01 00:00:00.000", "2026-03-01 05:30:00+05:30", "2026-03-01T01:00:00+01:00", "2026-03-01T00:00:00", "2026-03-01", "1772323200000",
	} {
		if m, err := withRole(t, "timestamp", text); err != nil || !m.Time.Equal(want) {
			t.Errorf("%s: %s, %v", text, m.Time, err)
		}
	}
}

func TestValuesThatDoNotSuitTheirRole(t *testing.T) {
	many := `{"secret": 1`
	for i := range maxMembers {
		many += fmt.Sprintf(`, "%d": ""`, i)
	}
	for role, values := range map[string][]string{
		"timestamp": {"secret", "infinity", "1772323200000000"},
		"partition": {"secret", "-1", "2147483648"},
		"headers":   {"secret", `["secret"]`, many + "}", `{"` + strings.Repeat("secret", 400) + `": 1}`},
	} {
		for _, value := range values {
			_, err := withRole(t, role, value)
			if e, ok := errors.AsType[*PoisonError](err); !ok || e.Kind != Invalid || strings.Contains(e.Error(), "secret") {
				t.Errorf("%s %.20s: %v", role, value, err)
			}
		}
	}
}

func TestValuesThatAddNoHeader(t *testing.T) {
	for role, values := range map[string][]string{"headers": {"null", "", " ", `""`, "[]", "[]\n", `{"at": "forged", "id": "forged"}`}, "tracecontext": {"", "{broken", "other=1"}} {
		for _, value := range values {
			if m, err := withRole(t, role, value); err != nil || fmt.Sprintf("%s", m.Headers) != "[{id id-1}]" {
				t.Errorf("%s %s: %s, %v", role, value, m.Headers, err)
			}
		}
	}
}
