// Package bounds finds where partitions begin and end, including partitions of which this node has
// no replica. The coordinator of a group needs the bounds to compute the group's lag, and to keep
// the group's offsets as long as their records exist. The package also finds which offsets do not
// count as lag (tally.go, skipped.go), how old the first unread record is (heads.go, times.go,
// untimed.go), which open transactions a group waits for (transactions.go), and where a log has
// lost records (epochs.go).
//
// State: the bounds that [Finder.HasRecord] has asked for, cached for a while, and the tallies and
// times that were expensive. The messages between nodes are described in
// internal/cluster/peer/format-peer.md.
package bounds
