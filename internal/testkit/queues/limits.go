package queues

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// MaxBytes is the limit of a message, and of a batch.
const MaxBytes = 1 << 20

// Entry is a message in a request of SendMessageBatch or PublishBatch.
type Entry struct {
	ID                string `json:"Id"`
	Body              string `json:"MessageBody"`
	Group             string `json:"MessageGroupId,omitempty"`
	DeduplicationID   string `json:"MessageDeduplicationId,omitempty"`
	MessageAttributes map[string]Attribute
}

// Size returns the bytes that SQS counts.
func (e Entry) Size() int {
	size := len(e.Body)
	for name, a := range e.MessageAttributes {
		size += len(name) + len(a.DataType) + len(a.StringValue)
	}
	return size
}

var (
	validID   = regexp.MustCompile(`^[!-~]{1,128}$`)
	validText = regexp.MustCompile(`^[\t\n\r\x{20}-\x{D7FF}\x{E000}-\x{FFFD}\x{10000}-\x{10FFFF}]+$`)
	validName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)
	nameOfAWS = regexp.MustCompile(`(?i)^(aws|amazon)\.`)
)

func isText(text string) bool { return utf8.ValidString(text) && validText.MatchString(text) }

// CheckBatch fails if a batch breaks a limit that AWS documents, or has two messages of a group. ElasticMQ enforces only some of these.
func CheckBatch(entries []Entry, fifo bool) error {
	groups := map[string]bool{}
	size := 0
	for _, e := range entries {
		if err := e.check(fifo); err != nil {
			return err
		}
		groups[e.Group] = true
		size += e.Size()
	}
	switch {
	case len(entries) == 0, len(entries) > 10, size > MaxBytes:
		return fmt.Errorf("a batch has %d entries and %d bytes", len(entries), size)
	case fifo && len(groups) < len(entries):
		return fmt.Errorf("a batch of %d entries has only %d groups", len(entries), len(groups))
	}
	return nil
}

func (e Entry) check(fifo bool) error {
	hasValidIDs := validID.MatchString(e.Group) && validID.MatchString(e.DeduplicationID)
	switch {
	case !isText(e.Body):
		return fmt.Errorf("the body %.50q is not allowed", e.Body)
	case fifo && !hasValidIDs, !fifo && e.Group+e.DeduplicationID != "":
		return fmt.Errorf("the group %.200q or the id %.200q is not allowed", e.Group, e.DeduplicationID)
	case len(e.MessageAttributes) > 10:
		return fmt.Errorf("a message has %d attributes", len(e.MessageAttributes))
	}
	for name, a := range e.MessageAttributes {
		isNamedWell := len(name) <= 256 && validName.MatchString(name) && !nameOfAWS.MatchString(name)
		if !isNamedWell || !strings.HasPrefix(a.DataType, "String") || !isText(a.StringValue) {
			return fmt.Errorf("the attribute %.50q with the value %.50q is not allowed", name, a.StringValue)
		}
	}
	return nil
}
