// Package compaction keeps a command from giving a key of a compacted topic an
// older value.
//
// A compacted topic keeps only the last record of each key. So a command that
// publishes a past event, such as a repair, a replay or the retry of a dead
// letter, could replace a newer value. Such a command calls LastValues.Judge
// before it publishes an event, and LastValues.Restore when its events are
// acknowledged.
//
// The decision is keyHistory.recency, which is a pure function. LastValues
// collects its facts from the topic and from the outbox tables. The records
// alone would not do: compaction also removes tombstones, and a deleted key
// would then come back.
package compaction
