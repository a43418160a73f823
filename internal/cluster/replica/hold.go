package replica

// holdBytes is the amount of held data at which a Hold releases itself, because that much justifies
// a sync and a write to the followers.
const holdBytes = 128 << 10

// Hold collects the appends of a request with several partitions, so that they share one group
// commit on each node, and one write to each follower. Otherwise the disks would begin with the
// first partition alone, and the other partitions would wait for a second sync. The zero value is
// ready to use, by one goroutine.
type Hold struct {
	partitions []*Partition
	bytes      int
}

func (h *Hold) add(p *Partition, bytes int) {
	h.partitions = append(h.partitions, p)
	if p.streamed.Load() {
		p.node.streams.Held(p, bytes)
	}
	if h.bytes += bytes; h.bytes >= holdBytes {
		h.Release()
	}
}

// Release starts the sync and the replication of the appends so far. It does not wait for them.
func (h *Hold) Release() {
	if len(h.partitions) == 0 {
		return
	}
	h.partitions[0].disk.RequestCommit()
	for _, p := range h.partitions {
		if p.streamed.Load() {
			p.node.streams.Release(p)
		}
	}
	clear(h.partitions)
	h.partitions, h.bytes = h.partitions[:0], 0
}
