// Package record reads, validates, patches and builds Kafka's record batches, version 2 (magic 2,
// KIP-98).
//
// It does no I/O. Its only state is pools of encoders and decoders and their memory budget, in a
// [Codecs] value that the caller owns; budget.go says who waits for whom.
// A [Batch] is a slice of the caller's buffer; this package keeps no reference to it.
//
// Invariants: base offset and leader epoch are outside a batch's CRC and patched in place; every
// other patch updates the CRC. Decompression never writes more than the caller's limit, whatever
// the input claims.
//
// Start reading at batch.go, then validate.go. reader.go has what readers of a log share: the loop
// over batches, markers, and the filter of aborted transactions.
package record
