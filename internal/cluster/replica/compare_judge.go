package replica

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// rangeCopy describes one replica's copy of a range of offsets.
type rangeCopy struct {
	broker  kafka.BrokerID
	from    kafka.Offset
	to      kafka.Offset
	gaps    bool // records are missing, as after a compaction
	batches []log.Fingerprint
	sum     [32]byte // the digest, as received
}

// difference returns the range of offsets in which two copies differ, without their common prefix
// and suffix.
func difference(a, b *rangeCopy) (first, end kafka.Offset) {
	n := 0
	first, end = max(a.from, b.from), min(a.to, b.to)
	for n < len(a.batches) && n < len(b.batches) && a.batches[n] == b.batches[n] {
		first = a.batches[n].Next
		n++
	}
	x, y := a.batches[n:], b.batches[n:]
	for len(x) > 0 && len(y) > 0 && x[len(x)-1] == y[len(y)-1] {
		end = x[len(x)-1].Base
		x, y = x[:len(x)-1], y[:len(y)-1]
	}
	return first, max(end, first+1)
}

// wrongCopies decides which brokers have wrong records at offset at, where the copies begin to
// differ, and gives the reason. It returns no broker if that cannot be known. replicas is the
// number of all replicas, including those that could not be asked. The rules apply in this order:
//
//  1. A copy that lacks the record is wrong, since only compaction may leave gaps.
//  2. A record of an older leader epoch is wrong: the later leader had all committed records, so
//     the old record should have been truncated.
//  3. Within one epoch, a majority of all replicas decides.
func wrongCopies(copies []rangeCopy, at kafka.Offset, replicas int) (wrong []kafka.BrokerID, why string) {
	var missing, older, fewer []kafka.BrokerID
	votes := map[log.Fingerprint]int{}
	newest := kafka.NoLeaderEpoch
	batchOf := func(c *rangeCopy) (log.Fingerprint, bool) {
		i := slices.IndexFunc(c.batches, func(f log.Fingerprint) bool { return f.Base <= at && at < f.Next })
		if i < 0 {
			return log.Fingerprint{}, false
		}
		return c.batches[i], true
	}
	for i := range copies {
		f, ok := batchOf(&copies[i])
		if !ok {
			missing = append(missing, copies[i].broker)
			continue
		}
		votes[f]++
		newest = max(newest, f.Epoch)
	}
	if len(missing) == len(copies) {
		return nil, "none of them has records there; all copies are kept"
	}
	if len(missing) > 0 {
		return missing, "records are missing"
	}
	for i := range copies {
		f, _ := batchOf(&copies[i])
		if f.Epoch < newest {
			older = append(older, copies[i].broker)
		}
		if 2*votes[f] <= replicas {
			fewer = append(fewer, copies[i].broker)
		}
	}
	switch {
	case len(older) > 0:
		return older, "the records are of an older leader epoch"
	case len(fewer) < len(copies):
		return fewer, "most replicas have other records"
	}
	return nil, "no majority of the replicas has the same records, so all copies are kept. If you know which one is wrong, stop its node and " +
		"remove the partition's directory: the node replicates it again"
}
