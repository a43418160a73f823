package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// After the scrub has verified a partition's checksums, its leader compares the committed records
// with those of the other in-sync replicas. Only batch headers are compared, which include the CRCs
// of the records.
//
// Each replica compacts at its own time. So ranges that differ because a replica has compacted them
// (compare_history.go) are compared by their keys instead (compare_keys.go).

const (
	// compareBatches is the number of batches that are compared at once.
	compareBatches = 4096
	// compactedBatches replaces compareBatches in the part of a compacted topic that no replica is
	// known to have compacted, because one compacted batch leaves its whole range to compareKeys.
	compactedBatches = 64
	// compareHeaderBytes is the most that reading one batch header counts towards the scrub's rate
	// limit.
	compareHeaderBytes = 4 << 10
	// compareTimeout limits a request to another broker.
	compareTimeout = 30 * time.Second
	// compareAgain is the least time between a difference that is repaired and the next comparison.
	compareAgain = 10 * time.Second
)

// Comparison is the last comparison of another replica with the leader's.
type Comparison struct {
	Broker kafka.BrokerID
	At     time.Time
	From   kafka.Offset
	To     kafka.Offset // the comparison has covered all offsets below To
	// Compacted says that only the keys of some ranges were compared, because a replica has
	// compacted them.
	Compacted bool
	// Difference describes different records; "" if there are none.
	Difference string
	// Unchecked explains why the comparison is not complete; "" if it is.
	Unchecked string
}

// comparison is one pass over a partition.
type comparison struct {
	p              *Partition
	ctx            context.Context
	pace           func(bytes int64) error
	epoch          kafka.LeaderEpoch
	log            store.Reader
	results        map[kafka.BrokerID]*Comparison
	compactedBelow kafka.Offset     // the highest offset up to which a replica is known to be compacted
	unknown        []kafka.BrokerID // replicas that have not said how far they were compacted
	fed            bool             // the records come from another cluster
	// committed and stable are the high watermark and the last stable offset at the start.
	committed, stable kafka.Offset
	compacted         map[kafka.BrokerID]kafka.Offset // the start of the first range that was skipped
	hole              hole
	repairs           bool             // a repair is due, so the comparison is repeated
	skipped           []kafka.BrokerID // replicas skipped because they or the leader have compacted the current range
}

// compare is called by the store after each scrub of the partition.
func (p *Partition) compare(ctx context.Context, pace func(bytes int64) error) {
	c := comparison{p: p, ctx: ctx, pace: pace, results: map[kafka.BrokerID]*Comparison{}}
	p.mu.Lock()
	from, to, led := p.disk.LogStart(), p.mu.progress.highWatermark, p.mu.role.leads()
	c.epoch, c.committed, c.fed = p.mu.leaderEpoch, to, p.mu.source != nil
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
	if !led {
		if a := p.audit.Load(); a != nil {
			a.Lock()
			defer a.Unlock()
			a.compared, a.hole = nil, hole{}
		}
		return
	}
	err := c.run(from, to)
	if err != nil && ctx.Err() == nil {
		c.stop(err.Error())
	}
	if len(c.results) == 0 && c.hole == (hole{}) && p.audit.Load() == nil {
		return
	}
	a := p.audited()
	a.Lock()
	defer a.Unlock()
	a.hole = c.hole
	a.again = time.Time{}
	if c.repairs {
		a.again = p.node.clock.Now().Add(compareAgain)
	}
	a.compared = lists.Map(slices.Sorted(maps.Keys(c.results)), func(id kafka.BrokerID) Comparison { return *c.results[id] })
}

// checkDifferences compares the replicas again once the wrong one has been repaired. Otherwise the
// difference would be reported until the next scrub.
func (p *Partition) checkDifferences(now time.Time) {
	a := p.audit.Load()
	if a == nil {
		return
	}
	p.mu.Lock()
	complete := p.mu.role.leads() && len(p.mu.meta.ISR) >= len(p.mu.meta.Replicas)
	p.mu.Unlock()
	a.Lock()
	due := complete && !a.again.IsZero() && !now.Before(a.again)
	if due {
		a.again = time.Time{}
	}
	a.Unlock()
	if due {
		p.node.background.add(p, jobCompare)
	}
}

// compareGently compares the replicas outside a scrub, and leaves half of the time to others.
func (p *Partition) compareGently(ctx context.Context) {
	last := p.node.clock.Now()
	p.compare(ctx, func(int64) error {
		clock.Sleep(ctx, p.node.clock, p.node.clock.Now().Sub(last))
		last = p.node.clock.Now()
		return ctx.Err()
	})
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
	if c.p.damaged.Load() {
		return errors.New("the leader's replica is damaged")
	}
	if c.stable = c.p.disk.FirstUnstable(); c.stable == kafka.NoOffset {
		c.stable = to
	}
	c.compacted = map[kafka.BrokerID]kafka.Offset{}
	c.learnHistory()
	for from < to && (len(c.open()) > 0 || c.seeksHole()) {
		own, err := c.next(from, to)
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
		c.findHole(&own)
		if err := c.chunk(own); err != nil {
			return err
		}
		from = own.to
	}
	for _, id := range c.open() {
		if from, ok := c.compacted[id]; ok {
			if err := c.compareKeys(c.results[id], from); err != nil {
				c.results[id].To, c.results[id].Unchecked = from, err.Error()
			}
		}
	}
	return nil
}

// skip leaves the range [from, to) of a replica to compareKeys.
func (c *comparison) skip(r *Comparison, from, to kafka.Offset) {
	if !r.Compacted {
		c.compacted[r.Broker] = from
	}
	r.To, r.Compacted = to, true
}

// next returns the leader's copy of the next range to compare. No range crosses c.compactedBelow,
// so that compaction excuses no loss above it.
func (c *comparison) next(from, to kafka.Offset) (rangeCopy, error) {
	if from < c.compactedBelow {
		return c.own(from, min(to, c.compactedBelow), compareBatches)
	}
	if c.mayBeCompacted(from) {
		return c.own(from, to, compactedBatches)
	}
	return c.own(from, to, compareBatches)
}

// own returns the fingerprints of the leader's next batches in [from, to). The result covers the
// whole range unless there are more than n batches.
func (c *comparison) own(from, to kafka.Offset, n int) (rangeCopy, error) {
	own := rangeCopy{broker: c.p.node.broker, from: max(from, c.p.disk.LogStart()), to: to} // retention may have removed records meanwhile
	var err error
	own.erased, err = c.p.fingerprints(c.log, &own, n)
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
		theirs, err := c.copyOf(id, &own)
		if err == nil && theirs.sum == own.digest() {
			err = c.compareAborted(r, &own)
		}
		switch {
		case err != nil:
			r.Unchecked = err.Error()
		case r.Difference != "":
		case theirs.sum == own.digest(), theirs.from >= own.to: // the copies are equal, or retention has deleted the replica's whole range
			r.To = own.to
		case c.excuses(&own, &theirs):
			c.skip(r, own.from, own.to)
			c.skipped = append(c.skipped, id)
		case c.looksCompacted(&own, own.to) && c.looksCompacted(&theirs, own.to) && (c.fed || c.compactedBelow > 0):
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

// copyOf returns another replica's copy of the range of own. It has the fingerprints only if the
// copy differs, and compaction does not explain that.
func (c *comparison) copyOf(id kafka.BrokerID, own *rangeCopy) (rangeCopy, error) {
	theirs, err := c.ask(id, own, askDigest)
	if err != nil || theirs.sum == own.digest() || c.excuses(own, &theirs) {
		return theirs, err
	}
	if theirs, err = c.ask(id, own, askBatches); err != nil {
		return theirs, err
	}
	return theirs, c.learnCompaction(id) // a compaction may have begun since the last question
}

// ask requests another replica's batches in the range of own. If retention has moved its log start,
// the range of own is reduced to match.
func (c *comparison) ask(id kafka.BrokerID, own *rangeCopy, action compareAction) (rangeCopy, error) {
	for {
		q := compareRequest{action: action, id: c.p.id, epoch: c.epoch, from: own.from, to: own.to}
		q.sum = listDigest(own.erased, q.from, q.to)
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
	c.repairs = c.repairs || len(wrong) > 0
	if len(wrong) > 0 && c.awaitsHistory() && slices.ContainsFunc(all, func(d rangeCopy) bool { return d.gaps }) {
		wrong, why = nil, fmt.Sprintf("%s. They are repaired once broker %d confirms that it has not compacted them", why, c.unknown[0])
	}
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
		at := slices.IndexFunc(all, func(d rangeCopy) bool { return d.broker == id })
		end := all[at].wrongUpTo(first, end)
		if id == own.broker {
			if err := c.p.markOutvoted(&own, first, end, reason); err != nil {
				return err
			}
			continue
		}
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
	sum     [32]byte    // the digest, as received
	erased  erased.List // the list that this node has applied to its own copy; see erased.go
}

// wrongUpTo returns where a wrong range that begins at first ends, at most at end. If the copy has
// a gap there, only the gap is wrong. Filling it removes nothing, so one replica's word suffices.
func (c *rangeCopy) wrongUpTo(first, end kafka.Offset) kafka.Offset {
	i := slices.IndexFunc(c.batches, func(f log.Fingerprint) bool { return f.Next > first })
	if i >= 0 && c.batches[i].Base > first {
		return min(end, c.batches[i].Base)
	}
	return end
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
//     the old record should have been truncated. Two replicas must agree on the newer record.
//  3. Within one epoch, a majority of all replicas decides. So it does if the batches differ only
//     in their epochs, which their CRCs do not cover.
func wrongCopies(copies []rangeCopy, at kafka.Offset, replicas int) (wrong []kafka.BrokerID, why string) {
	var missing, older, fewer []kafka.BrokerID
	confirmed := false
	votes := map[log.Fingerprint]int{}
	contents := map[log.Fingerprint]bool{}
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
		f.Epoch = kafka.NoLeaderEpoch
		contents[f] = true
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
		confirmed = confirmed || f.Epoch == newest && votes[f] > 1
		if 2*votes[f] <= replicas {
			fewer = append(fewer, copies[i].broker)
		}
	}
	switch {
	case len(older) > 0 && len(contents) == 1 && len(fewer) < len(copies):
		return fewer, "most replicas have the records in another leader epoch"
	case len(older) > 0 && confirmed:
		return older, "the records are of an older leader epoch"
	case len(older) > 0:
		return nil, "no second replica confirms the records of the newest leader epoch, so all copies are kept. " + replicateAgain
	case len(fewer) < len(copies):
		return fewer, "most replicas have other records"
	}
	return nil, "no majority of the replicas has the same records, so all copies are kept. " + replicateAgain
}
