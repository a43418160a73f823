// Package reclaim decides when the partitions of a node give space back. It has four jobs:
//
//   - [Retention] proposes to delete the records that have expired. It waits for queues, and
//     for the backup and the table (wait.go).
//   - [Compactor] schedules and paces compaction.
//   - [Eraser] rewrites a log's first segment without its deleted records, and any segment without
//     those that an operator has erased (eraser_listed.go).
//   - [Relief] makes room on a disk that is short of space, with the other three first. As the last
//     resort it proposes to delete records early.
//
// The jobs reach the store only through [Partition] and [Host], so they can neither write to the
// WAL nor take a partition's lock. What they remember about a partition is its [State].
//
// # Invariants
//
//   - Retention and a short disk only propose deletions, to a partition's [Deleter]. Without one,
//     they delete nothing.
//   - Nothing is deleted or compacted before the topic's configuration is known, nor at or above
//     the high watermark.
//   - Only segments below a durable checkpoint are rewritten, because replay must not need them.
//
// Start reading at reclaim.go, deletion.go and retention.go. What a short disk deletes is one pure
// function, in choose.go. The tests that need real logs on a disk are in package store.
package reclaim
