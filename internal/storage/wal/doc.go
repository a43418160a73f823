// Package wal is a write-ahead log with group commit: records of many writers are written together
// and share one fdatasync. It does not know partitions or Raft. The store has one instance and the
// controller another, each in its own directory.
//
// # How a record becomes durable
//
// [Log.Submit] checksums the record, adds it to the pending group and returns its [LSN]. The
// writer takes the pending group, writes it and syncs it. Meanwhile, new records gather in the
// next group, so the batch size adapts to the load without a timer, and a single writer commits at
// once. The header of group g+1 is written only after the sync of g returned, so a complete group
// after a broken group proves corruption. Its records may be written earlier (prepare.go).
//
// Bulk data is not written twice: once the share of one [Stream] in a group is worth a sync of its
// own (budget.go), the stream's records contain only their head. The body is in a file that
// the owner of the stream has already written, and that is synced in parallel with the log. Later
// entries of the stream become durable after the reference; entries of other streams do not wait
// for it. While the disk is behind, smaller entries of busy streams are stored that way, too
// (backlog.go). The log confirms synced references, so that recovery can tell damage from an
// unfinished write (confirm.go).
//
// # Invariants
//
//   - LSNs are consecutive, in the order of submission, for the lifetime of the directory.
//   - A group is in one file. It is replayed completely or not at all.
//   - Files are identified by the number in their header, and are not renamed while their records
//     are needed.
//   - Retiring files (erase.go) deletes no record that is not released.
//   - A failed write or sync is fatal: nothing becomes durable afterwards, and Options.Fatal is
//     called once. Only a lack of space is retried, because the same bytes can be written to the
//     same place again, or to a reserve file (reserve.go).
//
// invariants.go asserts those that a single step can break.
//
// State: everything guarded by Log.mu is in log.go. The files belong to the writer goroutine,
// except for spare ones (spare.go). The format is in format-wal.md. Start reading at
// log.go, then writer.go; recovery is in scan.go.
package wal
