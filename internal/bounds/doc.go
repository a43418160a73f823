// Package bounds finds where partitions begin and end, also those of which this node has no replica. The coordinator of a group needs that for the group's
// lag, and to keep its offsets as long as their records.
//
// State: the bounds that [Finder.HasRecord] has asked for, for a while. The messages between nodes are described in docs/format/peer.md.
package bounds
