package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// partition identifies a partition of the workload's topics.
type partition struct {
	topic  string
	number int32
}

func (p partition) String() string { return fmt.Sprintf("%s-%d", p.topic, p.number) }

// sent is a record of a producer and its result.
type sent struct {
	value    string
	producer int
	number   int
	at       time.Time
	acked    bool // otherwise the outcome is unknown
	ackedAt  time.Time
	offset   int64
}

func (s *sent) by() string { return fmt.Sprintf("producer %d", s.producer) }

// seen is a record as a client received it.
type seen struct {
	value string
	epoch int32
	by    string
}

// history records the results that clients received.
type history struct {
	cluster *cluster
	ends    ends
	mu      struct {
		sync.Mutex
		sent map[partition][]*sent
		at   map[partition]map[int64]seen // the first client's record at each offset
	}
}

func newHistory(c *cluster) *history {
	h := &history{cluster: c}
	h.mu.sent = map[partition][]*sent{}
	h.mu.at = map[partition]map[int64]seen{}
	return h
}

// sending records a record before it is sent; without a response the outcome is unknown.
func (h *history) sending(p partition, s *sent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s.at = time.Now()
	h.mu.sent[p] = append(h.mu.sent[p], s)
}

// acked records an acknowledgement with acks=all.
func (h *history) acked(p partition, s *sent, offset int64) {
	h.mu.Lock()
	s.acked, s.ackedAt, s.offset = true, time.Now(), offset
	h.mu.Unlock()
	h.at(p, offset, seen{value: s.value, epoch: -1, by: s.by()})
	h.ends.note(p, offset+1, s.by())
}

// at records the record that a client received for an offset. It must equal the record that other
// clients received: an offset has one record and one leader epoch (invariants 2 and 24).
func (h *history) at(p partition, offset int64, s seen) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.at[p] == nil {
		h.mu.at[p] = map[int64]seen{}
	}
	before, ok := h.mu.at[p][offset]
	if !ok {
		h.mu.at[p][offset] = s
		return
	}
	if before.value != s.value || before.epoch >= 0 && s.epoch >= 0 && before.epoch != s.epoch {
		h.cluster.fail("invariant 2/24: offset %d of %s is %.40q in leader epoch %d for %s, and %.40q in leader epoch %d for %s",
			offset, p, before.value, before.epoch, before.by, s.value, s.epoch, s.by)
	}
	if before.epoch < 0 {
		before.epoch = s.epoch
		h.mu.at[p][offset] = before
	}
}

// allSent returns the records sent to a partition.
func (h *history) allSent(p partition) []*sent {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.sent[p]
}

// ends are the offsets up to which clients know partitions to be committed, from acknowledgements,
// records and ListOffsets.
type ends struct {
	mu    sync.Mutex
	known map[partition][]knownEnd // ascending by offset and time
}

type knownEnd struct {
	at  time.Time
	end int64
	by  string
}

// note records that all offsets below end are committed.
func (e *ends) note(p partition, end int64, by string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.known == nil {
		e.known = map[partition][]knownEnd{}
	}
	if all := e.known[p]; len(all) == 0 || all[len(all)-1].end < end {
		e.known[p] = append(all, knownEnd{time.Now(), end, by})
	}
}

// before returns the last end of a partition that was known at a time.
func (e *ends) before(p partition, at time.Time) (last knownEnd) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, k := range e.known[p] {
		if k.at.After(at) {
			break
		}
		last = k
	}
	return last
}

// staleMax is how long a deposed leader may still respond: its lease (broker.lease.ms).
const staleMax = 2 * time.Second

// askEnds requests the end offsets of all partitions repeatedly. A leader returns its high
// watermark only once the watermark has reached the start of its epoch (KIP-207), so no response is
// lower than an end that any client knew before (invariant 3). Ends that clients learned during the
// last lease do not count: a deposed leader may not know them.
func (w *workload) askEnds(_ int, rng *rand.Rand) {
	client := w.client()
	defer client.Close()
	admin := kadm.NewClient(client)
	for w.ctx.Err() == nil {
		asked := time.Now()
		ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
		listed, err := admin.ListEndOffsets(ctx, topic)
		cancel()
		if err == nil {
			listed.Each(func(o kadm.ListedOffset) {
				if o.Err != nil {
					return
				}
				p := partition{o.Topic, o.Partition}
				if k := w.history.ends.before(p, asked.Add(-staleMax)); o.Offset < k.end {
					w.fail("invariant 3: %s ends at %d according to a leader, but %v before the request %s knew %d", p, o.Offset, asked.Sub(k.at), k.by, k.end)
				}
				w.history.ends.note(p, o.Offset, "ListOffsets client")
			})
		} else {
			w.trace.note("ListOffsets client: %v", err)
		}
		w.sleep(between(rng, 20*time.Millisecond, 300*time.Millisecond))
	}
}
