// Package log manages the files of one partition: segments in Kafka's batch format, an index for
// each, the aborted transactions, the history of leader epochs and snapshots of the producer state.
// It does not know the write-ahead log: package store decides what is durable and when an append is
// acknowledged.
//
// State: all mutable state is in [Log].mu, which guards fields and is never held during I/O. The
// caller serializes changes (append, truncate, start an epoch, reset); reads are concurrent. Syncs,
// retention, snapshots and the swap of compacted segments exclude each other and truncation through
// the log's maintenance slot.
//
// Invariants, which invariants.go and segment_order.go assert where a single step can break them:
//
//   - A segment contains batches, one after another, and nothing else. Compaction leaves gaps
//     between their offsets.
//   - Bytes below the end never change, except by a truncation, which increments the generation,
//     and when compacted or erased (retention_erase.go) segments replace others, which increments
//     swaps. Offsets never change. Damaged bytes may get their original values again
//     (damage_mend.go).
//   - An index is derived from its segment and can always be rebuilt. Its checksums detect bytes
//     that changed on the disk. Reads verify the checksums, except for bytes that were written or
//     verified recently and are still in the page cache (verify_trust.go). Damage is reported and
//     not served. What could not be read is read again (damage_recheck.go).
//   - A missing file proves nothing. Offsets without batches are a gap only if compaction explains
//     them, and damage otherwise (damage_holes.go). A transaction index counts once it is proven
//     (transactions_proof.go). State is derived only from verified bytes (verify_walk.go).
//   - The last bytes of a segment may be in memory (tail.go). Their disk space is reserved, and
//     they are written before the segment is synced, sealed, truncated or closed.
//   - Only the bytes that the checkpoint declares synced are trusted: an opened log ends at the
//     checkpoint, and replay continues from there.
//
// A checksum covers a whole index interval. So in a compacted log, a read may also refuse the
// intact batches within index.interval.bytes of a corrupt one.
//
// Start reading at log.go (state), then append.go, read.go and recover.go. The files of other jobs
// share a prefix: clean (compaction), damage (recording and repairing it), producers, retention,
// tail and verify. The formats are in format-*.md.
package log
