// Package saga keeps the databases of several services consistent, with sagas, TCC (try, confirm, cancel) and timers. It needs only
// Postgres and the broker that walferry publishes to. The manual is saga/README.md.
//
// Each service creates one [Engine], and runs it. The coordinator of a saga calls [Define], and each participant calls [Serve].
//
// [Engine.Schedule] sets a timer. For a choreography or an HTTP API, [NewBarrier] protects a step that has no coordinator.
//
// # TCC
//
// With try, confirm, cancel, a step first reserves, and takes effect only when no other step can be rejected. The participant sets
// [Participant.Hold], and the definition of the saga stays the same. Confirms are sent in the order of the steps, after the pivot or, if
// there is no pivot, after the last step.
//
// A hold expires even if the coordinator is down. If the coordinator learns of the expiry before it has sent the pivot or a confirm, it
// compensates the saga. If it learns of the expiry later, the saga becomes stuck.
// So a hold must outlast an outage, and it needs [Participant.Undo] unless the saga has a pivot.
//
// # Timeouts
//
// Before the pivot, a timeout writes a notice to the coordinator's own outbox, with the topic and the key of the replies. The timeout counts
// when the coordinator's consumer gets that notice. So an outage of the coordinator or its walferry, or a backlog of replies, compensates
// nothing, unless a hold expires. The first timeout that counts repeats the command, and the second compensates the saga. If Postgres was
// restarted or replaced between the two, the command is repeated once more.
//
// A timeout does not count if its notice takes more than half of a Timeout. A notice that takes more than a tenth shows an outage, and the
// sagas whose commands were waiting then are delayed. Their timeouts do not count while the participant answers other delayed sagas,
// nor do the first five while it answers any saga.
//
// These commands have a deadline: one Timeout for the first, and half of one for a repeat or a delayed saga. A participant skips a command
// that it has not begun by then, so it has no backlog of abandoned steps after an outage. It compares the deadline with the clock of its own
// database, so keep the clocks synchronized. A participant that is away must be back within 1.5 timeouts.
//
// # Failovers
//
// A saga that was open during a failover or a switchover may have lost the record of later steps. So it repeats its command at once, which
// is no timeout and leaves the time limit as it is. Stored replies let it catch up. A step that has returned [NotYet] answers that it waits,
// and the saga then continues as if nothing had happened.
//
// Until that answer, [Engine.Cancel] returns [ErrTryAgain]. While steps or confirms remain, silence does not compensate the saga either, but
// makes it stuck. That also happens to a waiting step whose participant is of an earlier version, and does not answer. A hold that expires
// while later steps are in doubt makes the saga stuck too.
//
// If a failover loses Start after its command was published, the step takes effect without a saga, and only the dead
// letter of its reply shows that. A synchronous standby prevents it. Without one, a failover can
// also lose a Cancel that has succeeded, so cancel again.
//
// A promoted server that is restarted before an [Engine.Run] has seen it may look like a restarted primary: see "Changes and restores".
//
// # Changes to the data
//
// Do may change the saga's data, and later steps see the change. Members that the participant's type lacks keep their values, and numbers
// keep their digits. [Participant] says which changes are refused, because they would lose such members. A change or a copy of a number
// that the type has rounded is refused too. The saga is then stuck: add the members to the type, or use json.Number, and retry.
//
// A new struct in the place of an old one counts as an edit, so the unknown members of the old one remain. Give the type all members of a
// value that Do replaces or copies.
//
// # Stuck sagas
//
// In these cases timeouts still apply, and the saga continues when a reply arrives:
//
//   - A command timed out three times, or a step after the pivot was rejected. Fix the participant, or a failing OnEnd. Retry to skip the wait.
//   - A command or a reply is unreadable, or failed permanently. Fix the cause, and retry.
//   - The timeout notices do not come back, or ten timeouts of a step did not count. Check the coordinator's walferry and consumer, and that
//     both use the topic of the replies.
//   - No reply has arrived since a failover. Fix the participant. Cancel only if no later step has run.
//
// In these cases the saga stays stuck until you act:
//
//   - A confirm came too late, or a reply contradicts the saga, as after a restore. Cancel. After the pivot, correct the data and resolve.
//   - A step was sent to several addresses, and may have run twice. Let the saga end. Check the old and the new participant, correct the
//     data, and resolve.
//   - A step changed after the saga was resolved. Check whether the effect happened twice, and resolve again.
//
// # Changes and restores
//
// Deploy the reader of a message before its writer, and roll the reader back last:
//
//   - For a new step, deploy its participant first. Otherwise its sagas time out.
//   - For a new member in the elements of an array, first deploy each participant that overwrites a value in these
//     elements. Otherwise its change is refused, and the saga is stuck.
//   - For a timer with a new type of event, deploy its handler first, and keep it until no such timer is left. Otherwise
//     the router skips the event permanently, unless you set Router.Unknown.
//
// A saga takes To and Timeout from the present definition. Before you change a To, let the consumer of the old topic handle all its
// commands, or stop it permanently. Otherwise both services may run the step, and only the new one is told to undo it. If a participant
// moves to another database, move its barriers too.
//
// A restored backup looks like an ordinary restart. Its sagas repeat their commands at their next timeout, or with [Engine.Retry], get the
// stored replies, and catch up. Do not cancel them before that, and start the participants before a restored coordinator. Finished sagas
// do not detect steps that a restored database has lost.
//
// # Dead letters
//
// Set Attempts and DeadLetters in each consumer. Otherwise a function that always fails blocks the later commands of its saga, which have the
// same key.
//
// If a consumer gives up a command, a reply or a timeout notice after its last attempt, the saga's history shows that, and the message is
// repeated after five seconds. The pause doubles with each failure, up to ten minutes. These repeats are no timeouts, and leave the time
// limit as it is. A permanent error makes the saga stuck instead.
//
// The message becomes a dead letter only after that report is committed. Until then it blocks its key, and the consumer logs an error. No
// report is needed if the saga is gone, if its row is unreadable, or if its coordinator is of a version that accepts none.
//
// A database that is away, full or read-only costs no attempts. Read-only connections are replaced, as in the package inbox.
//
// The saga is not told if the message has ended the process, if the router could not read it, or if the consumer is not one of the module
// consume. Then the command is repeated at the next timeout.
//
// So the messages of this package need no replay, and are skipped if they come from one. That does not hold for the events that your steps
// write: the manual shows a handler that never gives up a request to another system.
//
// # Traces
//
// Sagas, holds and timers keep the outbox headers of the context that created them. If the services pass on traces with
// consume/telemetry/oteltraces, a saga is one trace, including its timeouts and manual changes.
//
// # Rules for changes to this package
//
//   - A row and the messages that follow from it are committed together, under the lock of that row.
//   - A reply is the state of the participant's barrier. So any command may be repeated, and neither side needs an inbox.
//   - A saga ends only when each step that was sent has a reply that fits the outcome, or when a person resolves it.
//   - A saga that has not ended has a due time, or is stuck. Each update checks that.
//   - A due time is a column of the row that it belongs to, and all times come from Postgres.
//
// progress.go, step.go and failover.go have all decisions of the coordinator, and do no I/O.
package saga
