// Package storage keeps records on the disk of a single node. An append goes from store to the
// partition's log and to the wal, and is durable when the wal has synced its group.
//
//   - space: who may use the last of a disk's space
//   - wal: a write-ahead log with group commit
//   - log: the segments, indexes and producer state of one partition
//   - reclaim: when space is given back, by retention, compaction, erasure or a short disk
//   - store: the data directory, with recovery and checkpoints
package storage
