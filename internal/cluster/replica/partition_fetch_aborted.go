package replica

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// AlignAborted makes each aborted transaction begin with its first batch in the response, which may
// be its marker, and leaves out those that have none. It reads the headers of the batches.
//
// KafkaJS takes at most one transaction from the list for each record. Suppose that A and B have
// begun at the offsets 0 and 1, which are erased or precede the fetch. If offset 2 belongs to B,
// KafkaJS knows only of A there, and delivers the record. If 2 is B's marker, it learns of B too
// late, and skips the next committed transaction of that producer.
func (res *FetchResult) AlignAborted() error {
	if len(res.Aborted) < 2 {
		return nil
	}
	coming := map[kafka.ProducerID][]log.AbortedTransaction{}
	for _, t := range res.Aborted {
		coming[t.ProducerID] = append(coming[t.ProducerID], t)
	}
	aligned := make([]log.AbortedTransaction, 0, len(res.Aborted))
	err := res.Records.eachHeader(func(head record.Batch, position int) bool {
		if !head.Transactional() || !res.sends(position) {
			return true
		}
		own := coming[head.ProducerID()]
		for len(own) > 0 && own[0].FirstOffset <= head.LastOffset() {
			if t := own[0]; t.LastOffset >= head.BaseOffset() {
				t.FirstOffset = max(t.FirstOffset, head.BaseOffset())
				aligned = append(aligned, t)
			}
			own = own[1:]
			coming[head.ProducerID()] = own
		}
		return len(aligned) < len(res.Aborted)
	})
	res.Aborted = aligned
	return err
}

// sends reports whether the response has the byte at a position of Records.
func (res *FetchResult) sends(position int) bool {
	_, found := slices.BinarySearchFunc(res.Sections, position, func(s Section, position int) int {
		if s.Position+s.Length <= position {
			return -1
		}
		return max(s.Position-position, 0)
	})
	return found || res.Sections == nil
}
