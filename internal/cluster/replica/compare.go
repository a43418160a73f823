package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// After the scrub has verified a partition's checksums, its leader compares the committed records
// with those of the other in-sync replicas. Only batch headers are compared, which include the CRCs
// of the records.
//
// Each replica compacts at its own time. So in a compacted topic, ranges that any replica has
// compacted are skipped, and missing records do not count as lost.

const (
	// compareBatches is the number of batches that are compared at once.
	compareBatches = 4096
	// compactedBatches replaces compareBatches for compacted topics, where one compacted batch
	// excludes its whole range from the comparison.
	compactedBatches = 64
	// compareHeaderBytes is the most that reading one batch header counts towards the scrub's rate
	// limit.
	compareHeaderBytes = 4 << 10
	// compareTimeout limits a request to another broker.
	compareTimeout = 30 * time.Second
)

// Comparison is the last comparison of another replica with the leader's.
type Comparison struct {
	Broker kafka.BrokerID
	At     time.Time
	From   kafka.Offset
	To     kafka.Offset // the comparison has covered all offsets below To
	// Compacted says that ranges were left out because a replica has compacted them.
	Compacted bool
	// Difference describes different records; "" if there are none.
	Difference string
	// Unchecked explains why the comparison is not complete; "" if it is.
	Unchecked string
}

// comparison is one pass over a partition.
type comparison struct {
	p       *Partition
	ctx     context.Context
	pace    func(bytes int64) error
	epoch   kafka.LeaderEpoch
	log     store.Reader
	results map[kafka.BrokerID]*Comparison
	compact bool
	skipped []kafka.BrokerID // replicas skipped because they or the leader have compacted the current range
}

// compare is called by the store after each scrub of the partition.
func (p *Partition) compare(ctx context.Context, pace func(bytes int64) error) {
	c := comparison{p: p, ctx: ctx, pace: pace, results: map[kafka.BrokerID]*Comparison{}, compact: p.Config().CleanupPolicy.Compact}
	p.mu.Lock()
	from, to, led := p.disk.LogStart(), p.mu.progress.highWatermark, p.mu.leader
	c.epoch = p.mu.leaderEpoch
	for _, r := range p.mu.progress.replicas {
		if r == p.node.broker {
			continue
		}
		c.results[r] = &Comparison{Broker: r, At: p.node.clock.Now(), From: from, To: from}
		if !p.mu.progress.inISR(r) {
			c.results[r].Unchecked = "it is not in sync"
		}
	}
	p.mu.Unlock()
	if !led || len(c.results) == 0 {
		if a := p.audit.Load(); a != nil {
			a.Lock()
			defer a.Unlock()
			a.compared = nil
		}
		return
	}
	err := c.run(from, to)
	if err != nil && ctx.Err() == nil {
		c.stop(err.Error())
	}
	a := p.audited()
	a.Lock()
	defer a.Unlock()
	a.compared = lists.Map(slices.Sorted(maps.Keys(c.results)), func(id kafka.BrokerID) Comparison { return *c.results[id] })
}

// stop ends the comparison with all replicas.
func (c *comparison) stop(why string) {
	for _, id := range c.open() {
		c.results[id].Unchecked = why
	}
}

// open returns the brokers that are still being compared, sorted.
func (c *comparison) open() []kafka.BrokerID {
	var open []kafka.BrokerID
	for _, id := range slices.Sorted(maps.Keys(c.results)) {
		if r := c.results[id]; r.Unchecked == "" && r.Difference == "" {
			open = append(open, id)
		}
	}
	return open
}

func (c *comparison) run(from, to kafka.Offset) (err error) {
	if c.log, err = c.p.disk.Log(); err != nil {
		return err
	}
	if dirty := min(c.log.FirstDirty(), to); c.compact && dirty > from {
		from = dirty
		for _, id := range c.open() {
			r := c.results[id]
			r.From, r.To, r.Compacted = from, from, true
		}
	}
	for from < to && len(c.open()) > 0 {
		own, err := c.own(from, to)
		if err != nil {
			return err
		}
		cost := int64(0)
		for _, f := range own.batches {
			cost += min(int64(f.Size), compareHeaderBytes)
		}
		if err := c.pace(cost); err != nil {
			return err
		}
		if err := c.chunk(own); err != nil {
			return err
		}
		from = own.to
	}
	return nil
}

// own returns the fingerprints of the leader's next batches in [from, to). The result covers the
// whole range unless there are more batches than one step compares.
func (c *comparison) own(from, to kafka.Offset) (rangeCopy, error) {
	own := rangeCopy{broker: c.p.node.broker, from: max(from, c.p.disk.LogStart()), to: to} // retention may have removed records meanwhile
	var err error
	n := compareBatches
	if c.compact {
		n = compactedBatches
	}
	own.batches, own.gaps, err = c.log.Fingerprints(own.from, to, n)
	if len(own.batches) == n {
		own.to = own.batches[n-1].Next
	}
	return own, err
}

// chunk compares one range with all other replicas.
func (c *comparison) chunk(own rangeCopy) error {
	var differ []rangeCopy
	c.skipped = c.skipped[:0]
	for _, id := range c.open() {
		r := c.results[id]
		theirs, err := c.ask(id, &own, askDigest)
		if err == nil && theirs.sum != own.digest() {
			theirs, err = c.ask(id, &own, askBatches)
		}
		switch {
		case err != nil:
			r.Unchecked = err.Error()
		case theirs.sum == own.digest(), theirs.from >= own.to: // the copies are equal, or retention has deleted the replica's whole range
			r.To = own.to
		case c.compact && (own.gaps || theirs.gaps):
			r.To, r.Compacted = own.to, true
			c.skipped = append(c.skipped, id)
		case own.gaps && theirs.gaps:
			r.Unchecked = fmt.Sprintf("offsets %d to %d were compacted; only their checksums are verified", own.from, own.to-1)
		default:
			differ = append(differ, theirs)
		}
	}
	if len(differ) == 0 {
		return nil
	}
	// Verify the leader's own bytes first: a base offset or leader epoch that changed on the disk
	// would look like a different batch. The followers have already verified their copies.
	if err := c.log.VerifyRange(own.from, own.to); err != nil {
		c.p.ScrubIfCorrupt(err)
		return err
	}
	return c.settle(own, differ)
}

// ask requests another replica's batches in the range of own. If retention has moved its log start,
// the range of own is reduced to match.
func (c *comparison) ask(id kafka.BrokerID, own *rangeCopy, action compareAction) (rangeCopy, error) {
	for {
		q := compareRequest{action: action, id: c.p.id, epoch: c.epoch, from: own.from, to: own.to}
		theirs, err := c.call(id, &q)
		if err != nil || theirs.from <= own.from || theirs.from >= own.to {
			return theirs, err
		}
		start := theirs.from
		own.from = start
		own.batches = slices.DeleteFunc(slices.Clone(own.batches), func(f log.Fingerprint) bool { return f.Base < start })
	}
}

func (c *comparison) call(id kafka.BrokerID, q *compareRequest) (rangeCopy, error) {
	body, err := c.p.ask(c.ctx, id, q)
	if err != nil {
		return rangeCopy{}, err
	}
	theirs, err := decodeRangeCopy(body)
	theirs.broker = id
	return theirs, err
}

// settle decides which of the replicas' differing copies of a range are wrong, and marks those as
// damaged.
func (c *comparison) settle(own rangeCopy, differ []rangeCopy) error {
	first, end := own.to, own.from
	for i := range differ {
		from, to := difference(&own, &differ[i])
		first, end = min(first, from), max(end, to)
	}
	all := []rangeCopy{own}
	for _, id := range slices.Sorted(maps.Keys(c.results)) {
		i := slices.IndexFunc(differ, func(d rangeCopy) bool { return d.broker == id })
		switch r := c.results[id]; {
		case i >= 0:
			all = append(all, differ[i])
		case r.To == own.to && !slices.Contains(c.skipped, id): // this replica's copy equals the leader's
			same := own
			same.broker = id
			all = append(all, same)
		}
	}
	wrong, why := wrongCopies(all, first, len(c.results)+1)
	for i := range differ {
		r := c.results[differ[i].broker]
		r.Difference = fmt.Sprintf("offsets %d to %d differ from those of leader %d: %s", first, end-1, own.broker, why)
	}
	c.p.node.differences.Add(1)
	c.p.node.log.Error("replicas have different committed records", "topic", c.p.topic,
		"partition", c.p.id.Partition, "firstOffset", int64(first), "endOffset", int64(end),
		"leader", own.broker, "others", brokersOf(differ), "damaged", wrong, "reason", why)
	for _, id := range wrong {
		reason := fmt.Sprintf("other replicas have other records from offset %d on: %s", first, why)
		if id == own.broker {
			if err := c.p.disk.MarkDamaged(first, end, reason); err != nil {
				return err
			}
			continue
		}
		at := slices.IndexFunc(all, func(d rangeCopy) bool { return d.broker == id })
		q := compareRequest{
			action: markDamaged, id: c.p.id, epoch: c.epoch, from: own.from, to: own.to,
			first: first, end: end, sum: all[at].digest(), reason: reason,
		}
		if _, err := c.call(id, &q); err != nil {
			return fmt.Errorf("report the damage to broker %d: %w", id, err)
		}
	}
	return nil
}

func brokersOf(copies []rangeCopy) []kafka.BrokerID {
	return lists.Map(copies, func(c rangeCopy) kafka.BrokerID { return c.broker })
}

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
