// Package store is the storage of a node and owns durability: the data directory with its lock and
// identity, one write-ahead log shared by all partitions, and the partitions' logs.
//
// [Open] recovers the directory, [Store.Run] does the background work, and [Store.Close] writes the
// last checkpoint. The WAL's writer is part of the open file and not of Run: recovery needs the
// writer before Run, and the last checkpoint after it.
//
// # Appends
//
// [Partition.Append] writes batches to the segment (its page cache, or its tail in memory) and
// submits them to the WAL, without waiting. When the WAL's group commit is on the disk, the
// function set by Partition.OnDurable receives the new durable end. Readers use only segment files
// and can read records that are not durable yet; package replica decides who may see them.
//
// The WAL's part depends on the topic's setting sync:
//
//	sync                           the WAL gets                acknowledged after  after a kill
//	commit                         a copy                      the WAL's sync      replay
//	commit, large or in a backlog  a reference                 both syncs          replay verifies the segment
//	interval                       either, synced later        the page cache      the file "unlogged"
//	background                     transactions, compactions   the page cache      the file "bypass"
//
// # Recovery
//
// A checkpoint has a synced state of every partition's log and the LSN at which replay of the WAL
// starts. From there on the WAL decides: a log ends where the WAL says, whatever else its files
// contain. Changes other than appends (truncate, reset, log start) are logged, together with the
// synced state that they start from, and durable before any file changes. So replay does not depend
// on what the files contained before. The exceptions are a leader's appends with sync=interval
// after a kill (unlogged.go), and appends with sync=background, which bypass the WAL (bypass.go).
// A partition that cannot be replayed waits, while the others are served (recover_pending.go).
//
// The WAL may be on another disk. Open then checks that the two directories belong together, and
// moves the WAL if the setting has changed (wal_dir.go).
//
// # Invariants
//
//   - A segment is marked dirty after it is written and before the write is submitted. So every
//     record below the LSN at which a checkpoint starts is synced.
//   - A checkpoint never starts after the durable end of the WAL, nor after a change that was not
//     applied before its syncs began.
//   - The store does not record the topics' configuration. After a start, the store neither deletes
//     nor compacts a partition's records until [Store.CreatePartition] or [Store.Reconfigure] has
//     set the configuration.
//   - The store does not decide when space is given back. Package reclaim does (reclaim.go).
//   - Records that a log has removed leave the WAL (erase_wal.go), the first segment
//     (reclaim.Eraser) and damaged/ (erase_aside.go), also on a quiet node. Records that an
//     operator has erased do not wait for that (erase_listed.go).
//   - Deleting a partition needs no free space. Everything that grows asks package space first
//     (admit.go), and reclaim.Relief makes room.
//   - A failed sync is fatal (Options.Fatal). Only the replay of a partition goes on, with a new
//     file (recover_pending.go). The loss of a directory is fatal too (vanished.go).
//   - Damaged bytes are not served. Reads and the scrub (scrub.go) find them, and report them
//     alike. Files that cannot be read are reported too, but left as they are (unreadable.go).
//
// invariants.go asserts those that a single step can break.
//
// Store.mu guards the partitions, Partition.mu a partition's fields, and two slots order a
// partition's changes (partition.go). Start reading at store.go, append.go, then recover.go and
// replay.go. Formats: format-node.md, format-checkpoint.md, ../wal/format-wal.md.
package store
