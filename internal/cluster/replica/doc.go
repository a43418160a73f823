// Package replica implements the partitions of which this node has a replica: who leads them, which
// replicas are in sync, and up to which offset records are committed.
//
// [Manager] follows the metadata and creates, reconfigures and deletes partitions accordingly.
// [Partition] is what the API and the coordinators use: append, wait until records are durable or
// committed, read, and watch for more. [Streams], implemented by package replication, replicates
// records: a leader decides how a follower continues (partition_follow.go) and reads for it
// (partition_sessions.go); a follower appends, truncates and resets its log as its leader requests
// (follower.go).
//
// The store owns what is on disk and the order of appends. A Partition owns leadership, sessions,
// the in-sync set, the high watermark and the requests that wait for it, all under one mutex that
// is never held over I/O. Changes that a leader requests of its follower's log are ordered against
// changes of leadership by a slot (Partition.ordered). The decisions are pure functions:
// progress.go, compareLogs, truncationOffset, and judge.go, which has the rules for raising a log's
// start, truncating it and resetting it. Partition.applyRemoval alone acts on those. The deletion
// of a whole replica (follower_guard.go) and the acceptance of a gap (damage_gaps.go) are decided
// apart; docs/internals/architecture.md lists all that destroys records. short_disks.go says when a
// full disk justifies an early deletion.
//
// Features attach at two seams. A [Source] feeds partitions in place of clients, with the offsets
// of another cluster (feed.go). A [Remote] reads the older records, which are no longer in the
// files, and a [TierRetention] decides when they are deleted (remote.go). refusal.go says which
// feature closes a partition, and to whom.
//
// Invariants, which invariants.go asserts where a single step can break them:
//
//   - A leader's high watermark is the lowest durable end offset over the maximal in-sync set
//     (committed and proposed members), including the local disk. It stalls while the committed set
//     is below min.insync.replicas, or there is an ELR (KIP-966). A follower's high watermark is
//     its leader's, but at most its own durable end. While the process runs it moves backwards only
//     when a replica outside the in-sync set resets its log, or after an unclean election.
//   - A leader appends only after the start of its epoch is durable. Once a partition follows, or
//     leads in another epoch, the store rejects appends of older epochs.
//   - An acknowledgement counts only in the session of its Follow, and a session only in one leader
//     epoch.
//   - At most one change of the in-sync set is outstanding. Its members count until the image shows
//     a newer partition epoch or the first attempt is rejected. If a response is missing, the
//     leader proposes the current set on the same base, which makes the image change in either
//     case.
//   - A log is truncated where its leader epochs diverge from the leader's (KIP-101, KIP-279),
//     never by the high watermark. A damaged leader orders no truncation, and a follower destroys
//     no record that may be committed (judgeDivergence).
//   - A waiting request is answered only for the leader epoch in which its records were appended.
//   - A leader without a lease serves reads only while its whole maximal in-sync set has promised
//     not to lead (vouch.go).
//
// Start reading at partition.go, then progress.go, partition_follow.go, follower.go and manager.go.
package replica
