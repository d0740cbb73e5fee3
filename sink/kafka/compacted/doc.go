// Package compacted reads the checkpoint topic once, and from then on only its new records. Its Reader is no cache: each answer includes all
// that the topic had when the question was asked.
//
// Keys have the form NAME/SLOT for a checkpoint, and NAME/SLOT/… for the values beside it. Only partition 0 is used.
//
//   - reader.go hands the questions of all callers to one goroutine, and shared.go gives a process one Reader for each topic.
//   - follower.go decides whether to continue or to begin again.
//   - leader.go has the requests. They are sent directly, because kgo's consumer fetches ahead, cannot be hurried, and moves on by itself after
//     a truncation.
//   - contents.go applies records and transaction markers.
package compacted
