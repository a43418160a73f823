// Package dedup finds the records that a partition already has, by their key and the ID in a
// header (chronik.dedup.header). It does no I/O: package replica owns each partition's state, feeds
// it from the log, and appends what remains.
//
// A [Window] has the IDs at a log's last offsets. A [Batch] has those of a client's batch, and
// [Window.Judge] says which of its records are duplicates. A dropped record leaves no trace in the
// log, so its producer's sequence numbers run ahead, and [Producers] remembers by how much.
//
// The log is the only durable state. Anything here may be forgotten at any time, at the price of a
// stored duplicate. So the one invariant is that a window has no ID that its log lacks, or has only
// in an aborted transaction, apart from those that the caller names as [Removed].
//
// Start reading at window.go. decision-dropped-records.md has the reasons for the design.
package dedup
