// Package bounds finds where partitions begin and end, also those of which this node has no
// replica. The coordinator of a group needs that for the group's lag, and to keep its offsets as
// long as their records. It also finds which offsets are not lag (tally.go, skipped.go), and which
// open transactions a group waits for (transactions.go).
//
// State: the bounds that [Finder.HasRecord] has asked for, for a while, and the tallies that were
// expensive. The messages between nodes are described in docs/internals/format/peer.md.
package bounds
