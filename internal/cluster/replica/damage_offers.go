package replica

import (
	"cmp"
	"iter"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// A gap in another replica's piece may be a loss that the replica has not noticed. So a piece with
// a gap is not taken until the other replicas have been asked, too.
//
// Suppose that broker 2 offers the offsets 100 to 199 without 120 to 149, and has compacted up to
// 200. If broker 3 has compacted only up to 100, its piece comes first: it has all that broker 2
// may have lost. If broker 3 has compacted up to 200 or further, and still has a record at 130,
// compaction does not explain the gap, and broker 2's piece comes last.

// offer is a replica's answer to the request for a piece.
type offer struct {
	broker kafka.BrokerID
	piece  *log.Piece // nil after an error
	err    error
}

// offers returns the other replicas' pieces of [from, to), the most complete one first. It asks no
// further replica than necessary as long as the pieces have no gaps.
func (c *copier) offers(from, to kafka.Offset) iter.Seq[offer] {
	return func(yield func(offer) bool) {
		var gapped []offer
		for _, id := range c.others {
			o := offer{broker: id}
			o.piece, o.err = c.fetch(id, from, to)
			if o.err == nil && hasGap(o.piece, from) {
				gapped = append(gapped, o)
			} else if !yield(o) {
				return
			}
		}
		for _, o := range byCompleteness(gapped) {
			if !yield(o) {
				return
			}
		}
	}
}

// hasGap reports whether a piece lacks a batch.
func hasGap(piece *log.Piece, from kafka.Offset) bool {
	dense := *piece
	keepWhile(&dense, from, func(b record.Batch, next kafka.Offset) bool { return b.BaseOffset() <= next })
	return nextAfter(dense.Batches, from) < piece.Next
}

// byCompleteness sorts offers by how far their replicas have compacted. Those with a gap that
// another offer contradicts come last.
func byCompleteness(offers []offer) []offer {
	slices.SortStableFunc(offers, func(a, b offer) int { return cmp.Compare(a.piece.FirstDirty, b.piece.FirstDirty) })
	var explained, contradicted []offer
	for _, o := range offers {
		contradicts := func(other offer) bool {
			return other.piece.FirstDirty >= o.piece.FirstDirty && lacksRecordsOf(o.piece, other.piece)
		}
		if slices.ContainsFunc(offers, contradicts) {
			contradicted = append(contradicted, o)
		} else {
			explained = append(explained, o)
		}
	}
	return append(explained, contradicted...)
}

// lacksRecordsOf reports whether another piece has a batch with records in a gap of a piece. A
// batch that cannot be read counts as such.
func lacksRecordsOf(piece, other *log.Piece) bool {
	own, rest, ownErr := record.Next(piece.Batches)
	for b, err := range record.Batches(other.Batches) {
		if err != nil || b.BaseOffset() >= piece.Next {
			return err != nil
		}
		for own != nil && own.NextOffset() <= b.BaseOffset() {
			own, rest, ownErr = record.Next(rest)
		}
		if ownErr != nil || b.Count() > 0 && (own == nil || own.BaseOffset() > b.BaseOffset()) {
			return true
		}
	}
	return false
}
