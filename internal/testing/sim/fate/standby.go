package fate

import "fmt"

// A standby may lag by any time, so the ledger demands no record that it has not seen there. But
// what a standby's replica has had stays, unless a request or a setting deletes it on the primary.
// The end of a backup is neither, and so the ledger is not even told of it.

// CheckStandby compares all that a replica of a standby has with the ledger, and notes it. numbers
// has the number of the record at each offset.
func (g *Log) CheckStandby(node int, numbers map[int64]int) error {
	defer g.lock()()
	later := map[string]bool{} // keys
	var after int64            // the most bytes that the log may have from a record on
	for number := len(g.records) - 1; number >= 0; number-- {
		r := &g.records[number]
		after += r.bytes + overhead
		switch got, found := numbers[r.offset]; {
		case !r.acked:
		case found && got != number:
			return fmt.Errorf("%s has record %d at offset %d on the standby's n%d, but %d was acknowledged there",
				g.Name, got, r.offset, node, number)
		case found:
			r.copiedTo |= 1 << node
		case r.copiedTo&(1<<node) == 0, r.mayGo != "", r.replaced, r.early:
		case !g.everExceeds(r, after, later[r.key]):
			return fmt.Errorf("the standby's n%d has lost offset %d of %s, which no request or setting deletes",
				node, r.offset, g.Name)
		}
		later[r.key] = true
	}
	return nil
}

// everExceeds reports whether any settings that were requested would delete a record now. A standby
// applies them by itself, and learns late that they have ended.
func (g *Log) everExceeds(r *record, bytesFrom int64, overwritten bool) bool {
	for _, s := range g.requested {
		bySize := s.RetentionBytes != Unlimited && bytesFrom >= s.RetentionBytes
		if (s.Delete && (bySize || olderThan(r, s.Retention))) || (s.Compact && overwritten) {
			return true
		}
	}
	return false
}
