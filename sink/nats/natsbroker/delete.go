package natsbroker

import (
	"context"
	"fmt"
)

// Delete erases a message of a stream. It returns false if the message is gone, but this call is not known to have deleted it.
func (c *Conn) Delete(ctx context.Context, stream string, sequence uint64) (deleted bool, err error) {
	var answer struct{ Success bool }
	if err = c.call(ctx, "STREAM.MSG.DELETE."+stream, query{Sequence: sequence}, &answer); err == nil {
		return answer.Success, nil
	}
	if m, getErr := c.get(ctx, stream, query{Sequence: sequence}); m == nil && getErr == nil {
		return false, nil
	}
	return false, fmt.Errorf("delete message %d of stream %s: %w", sequence, stream, err)
}
