// Package timeline keeps the recent events of the cluster in sentences, with their times and
// causes.
//
// Every node receives all metadata, so each [Timeline] covers the whole cluster. It is in memory,
// and begins with the records that the node replays at its start. Events of one kind and cause fold
// into one entry, so the failure of a node with thousands of partitions takes a few entries.
// Elections of the controller are not in the metadata; the timeline has those that this node saw.
//
// timeline.go folds and lists entries, and events.go turns metadata events into entries.
package timeline
