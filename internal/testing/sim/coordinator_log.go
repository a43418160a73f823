package sim

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/sim/grouplog"
)

// coordinatorLog follows __consumer_offsets from the first record and checks each record against
// the earlier records: generations and epochs grow, a partition has one owner, commits come from
// current members (invariants 15 and 16). At the end it compares the last value of each key with
// the compacted log (invariant 18).
type coordinatorLog struct {
	*groups
	reader *reader
	states []*loggedPartition
	read   chan struct{} // closed when follow has returned
	target chan []int64  // end offsets at which follow returns
}

// loggedPartition is the state of a partition of __consumer_offsets.
type loggedPartition struct {
	number  int32
	log     *grouplog.Log
	last    map[string]string // last value by key; absent after a tombstone
	commits map[string]map[int]int64
}

func newCoordinatorLog(g *groups) *coordinatorLog {
	return &coordinatorLog{groups: g, read: make(chan struct{}), target: make(chan []int64, 1)}
}

// follow reads until ctx ends, or up to the ends that catchUp sends.
func (l *coordinatorLog) follow(ctx context.Context) {
	defer close(l.read)
	n := 0
	for n == 0 && ctx.Err() == nil {
		if image := l.nodes[0].image(); image != nil && image.Topic(kafka.OffsetsTopic) != nil {
			n = image.Topic(kafka.OffsetsTopic).Partitions.Len()
		}
		l.sleep(100 * time.Millisecond)
	}
	for p := range int32(n) {
		judged := func(id string) bool { return l.history(id) != nil }
		log := grouplog.New(judged, l.fail)
		log.Topic, log.Name = l.topicID, topic
		l.states = append(l.states, &loggedPartition{number: p, log: log, last: map[string]string{}, commits: map[string]map[int]int64{}})
	}
	l.reader = l.open("coordinator log reader", func(p partition, r *kgo.Record) { l.record(l.states[p.number], r) })
	defer l.reader.client.Close()
	var until []int64
	for ctx.Err() == nil && !l.reader.has(until) {
		select {
		case until = <-l.target:
		default:
		}
		l.poll(ctx, l.reader)
	}
}

func (l *coordinatorLog) poll(ctx context.Context, r *reader) {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	r.take(r.client.PollFetches(ctx))
}

// open creates a reader of all partitions from the first record. Transactional offsets are not
// passed to seen, see checkTransactions.
func (l *coordinatorLog) open(name string, seen func(partition, *kgo.Record)) *reader {
	r := &reader{workload: l.workload, name: name, next: map[partition]int64{}, compacted: true}
	r.seen = func(p partition, record *kgo.Record) {
		if !record.Attrs.IsTransactional() {
			seen(p, record)
		}
	}
	for _, s := range l.states {
		r.next[partition{kafka.OffsetsTopic, s.number}] = 0
	}
	r.client = l.client(fromStart(kafka.OffsetsTopic, len(l.states)),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(500*time.Millisecond), kgo.KeepRetryableFetchErrors(), kgo.KeepControlRecords())
	return r
}

// catchUp waits until follow has read all existing records.
func (l *coordinatorLog) catchUp() {
	ends := l.ends(kafka.OffsetsTopic, len(l.states))
	if ends == nil {
		return
	}
	l.target <- ends
	select {
	case <-l.read:
	case <-time.After(settleLimit):
		l.fail("invariant 23: %s is readable only up to %v of %v", kafka.OffsetsTopic, l.reader.next, ends)
	}
}

// record checks one record.
func (l *coordinatorLog) record(s *loggedPartition, r *kgo.Record) {
	keepLast(s.last, r)
	if c := s.log.Record(r.Offset, r.Key, r.Value); c != nil {
		l.commit(s, l.history(c.Group), c)
	}
}

// history returns the history of a group with members, or nil for any other group.
func (l *coordinatorLog) history(id string) *groupHistory {
	for _, h := range l.all {
		if h.name == id {
			return h
		}
	}
	return nil
}

// commit checks that a commit comes from a current member and does not go back (invariant 15).
func (l *coordinatorLog) commit(s *loggedPartition, h *groupHistory, c *grouplog.Commit) {
	if c.Offset < 0 {
		l.fail("invariant 15: the committed offset of group %s for %s-%d was deleted at offset "+
			"%d of the coordinator's log without a request", c.Group, c.Topic, c.Partition, c.At)
		return
	}
	a := h.attempt(c.Metadata)
	if a == nil || a.partition != c.Partition || a.offset != c.Offset {
		l.fail("invariant 15: offset %d of %s-%d was committed for group %s with unknown metadata %q", c.Offset, c.Topic, c.Partition, c.Group, c.Metadata)
		return
	}
	if s.commits[c.Group] == nil {
		s.commits[c.Group] = map[int]int64{}
	}
	if _, twice := s.commits[c.Group][a.number]; !twice {
		s.commits[c.Group][a.number] = c.At
	}
	if code := h.refused(a); code != 0 {
		l.fail("invariant 15: %v was refused with code %d, but is at offset %d of the coordinator's log", a, code, c.At)
	}
	if c.Offset < c.Before {
		l.fail("invariant 15: group %s goes back from offset %d of %s-%d: %v is at offset %d of the coordinator's log",
			c.Group, c.Before, c.Topic, c.Partition, a, c.At)
	}
	l.committer(c.State, a, c.At)
}

// committer checks that the client was a member of the group when it committed.
func (l *coordinatorLog) committer(g *grouplog.Group, a *attempt, at int64) {
	if !g.Classic {
		owned, known := g.Owned[a.member]
		if (known || g.Sure) && (!known || !owned.Allows(a.partition, a.epoch)) {
			l.fail("invariant 15: %v is at offset %d of the coordinator's log, but the member is %s", a, at, owned)
		}
		return
	}
	if _, ok := g.Members[a.member]; g.Sure && (!ok || g.Generation != a.epoch) {
		l.fail("invariant 15: %v is at offset %d of the coordinator's log, in generation %d with members %v",
			a, at, g.Generation, slices.Sorted(maps.Keys(g.Members)))
	}
}

// compare compares the members' history with the log.
func (l *coordinatorLog) compare(h *groupHistory) {
	for _, s := range l.states {
		g := s.log.Groups[h.name]
		if g == nil {
			continue
		}
		h.checkEvents(func(a *attempt) (int64, bool) {
			at, ok := s.commits[h.name][a.number]
			if !ok && a.outcome == ackedOutcome && s.log.Gaps == 0 {
				l.fail("invariant 15: %v was acknowledged, but is not in the coordinator's log", a)
			}
			return at, ok
		})
		for _, received := range h.mu.synced {
			owned, ok := g.Given[received.generation][received.member]
			had := g.Had[received.generation][received.member]
			if slices.ContainsFunc(had, func(p []int32) bool { return slices.Equal(p, received.partitions) }) {
				continue // checked by groupHistory for KIP-848
			}
			if h.kind == migratingGroup && s.log.Gaps > 0 {
				continue // compacted before it was read
			}
			if !ok && s.log.Gaps == 0 || ok && !slices.Equal(owned, received.partitions) {
				l.fail("invariant 16: %s received %v in generation %d of group %s, but the coordinator's log has %v (%v)",
					received.member, received.partitions, received.generation, h.name, owned, ok)
			}
		}
		return
	}
	if len(h.mu.synced) > 0 {
		l.fail("invariant 16: group %s has members, but is not in %s", h.name, kafka.OffsetsTopic)
	}
}

// attempt returns the commit that the metadata of an offset identifies.
func (h *groupHistory) attempt(metadata string) *attempt {
	h.mu.Lock()
	defer h.mu.Unlock()
	n, err := strconv.Atoi(metadata)
	if err != nil || n < 0 || n >= len(h.mu.attempts) {
		return nil
	}
	return h.mu.attempts[n]
}

// refused returns the error code of a refused attempt, 0 if it was not refused.
func (h *groupHistory) refused(a *attempt) int16 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if a.outcome == refusedOutcome {
		return a.code
	}
	return 0
}

// checkFold reads the compacted log: the last value of each key exists, and each record is at its
// original offset (invariant 18).
func (l *coordinatorLog) checkFold() {
	left := make([]map[string]string, len(l.states))
	for i := range left {
		left[i] = map[string]string{}
	}
	r := l.open("final coordinator log reader", func(p partition, r *kgo.Record) {
		keepLast(left[p.number], r)
	})
	ends := l.ends(kafka.OffsetsTopic, len(l.states))
	if ends == nil {
		return
	}
	defer r.client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), settleLimit)
	defer cancel()
	for !r.has(ends) {
		if ctx.Err() != nil {
			l.fail("invariant 23: %s is readable only up to %v of %v", kafka.OffsetsTopic, r.next, ends)
			return
		}
		l.poll(ctx, r)
	}
	for p, s := range l.states {
		if l.reader.next[partition{kafka.OffsetsTopic, s.number}] < ends[p] {
			continue // newer records arrived since
		}
		for _, key := range slices.Sorted(maps.Keys(s.last)) {
			if left[p][key] != s.last[key] && (s.log.Gaps == 0 || left[p][key] != "") { // a compacted record may have been a tombstone
				l.fail("invariant 18: the last value of key %q in %s-%d was %q, but is %q after compaction",
					key, kafka.OffsetsTopic, p, s.last[key], left[p][key])
			}
		}
		for _, key := range slices.Sorted(maps.Keys(left[p])) {
			if _, ok := s.last[key]; !ok {
				l.fail("invariant 18: key %q in %s-%d was deleted, but has the value %q after compaction", key, kafka.OffsetsTopic, p, left[p][key])
			}
		}
	}
}

// contents identifies a record's key and value in the history of offsets.
func contents(r *kgo.Record) string {
	h := fnv.New64a()
	_, _ = h.Write(r.Key)
	_, _ = h.Write([]byte{0})
	_, _ = h.Write(r.Value)
	return fmt.Sprintf("%.40q %016x", r.Key, h.Sum64())
}
