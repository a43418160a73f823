package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/storage/store"
	"chronik/internal/testing/buckettest"
)

// regions are two clusters with one bucket. The second one replaces the first.
type regions struct {
	*workload // of the first cluster
	second    *cluster
	reader    *workload // of the second cluster, while it follows
	rng       *rand.Rand
	repeaters []*repeater
	restores  bool // the second cluster begins after the loss of the first one
	plain     bool // there are no transactions, whose states would hold back the lag that is shown
	kills     int
	skew      time.Duration // by which clocks of the first cluster are ahead, at most
	severed   *severable    // one node of the first cluster loses the bucket before the end; or nil
	quiet     bool          // producers stop before the loss, so that everything is in the bucket
}

// RunRegion runs a seed in which a second cluster follows the first one, or is restored from its
// bucket, while nodes of both are killed and the bucket fails. Records that the first cluster
// acknowledged before the reported lag must be in the second cluster, once and in order, and
// transactions are complete or absent. It must be called in a bubble of testing/synctest.
func RunRegion(seed uint64) Report {
	rng := rand.New(rand.NewPCG(seed, 0x726567))
	p := &plan{seed: seed, nodes: 3, partitions: 2, tiered: true, followed: true,
		syncTime: slices.Repeat([]time.Duration{time.Duration(1+rng.IntN(20)) * 100 * time.Microsecond}, 3),
		delayMin: 50 * time.Microsecond, delayMax: time.Duration(1+rng.IntN(20)) * 100 * time.Microsecond,
		set: []string{"bucket=file:///bucket", "log.retention.check.interval.ms=500", "remote.log.manager.task.interval.ms=2000", "backup.interval.ms=1000"}}
	if p.publishes = rng.IntN(4) > 0; p.publishes {
		p.set = append(p.set, "region.publish.interval.ms=1000")
	}
	q := *p
	q.nodes = 1 + 2*rng.IntN(2)
	if seed%5 == 4 { // the bucket is that of an earlier release
		p.highest = compat.Cuts.Level - 1
	}
	c := newCluster(p)
	r := &regions{workload: newWorkload(c), rng: rng, restores: seed%4 == 3, plain: seed%6 == 2, quiet: rng.IntN(4) == 0 || !p.publishes}
	r.vary()
	r.second = c.another(&q, 1, clientsMax/2)
	r.reader = newWorkload(r.second)
	defer r.reader.cancel()
	c.trace.note("plan: %d nodes in the second cluster, publishes %v, restores %v, quiet %v", q.nodes, p.publishes, r.restores, r.quiet)
	r.run()
	r.cancel()
	c.end()
	r.second.end()
	r.running.Wait()
	return Report{Acked: int(r.acked.Load()), Kills: r.kills}.of(c, r.second)
}

// exact reports whether the first cluster writes cuts, the consistent points to which a standby can
// be promoted.
func (r *regions) exact() bool { return r.plan.publishes && r.plan.highest == 0 }

// vary adds clock skew, and a node that loses access to the bucket. Only a cluster that writes cuts
// tolerates these faults.
func (r *regions) vary() {
	if !r.exact() {
		return
	}
	if r.rng.IntN(2) == 0 {
		r.skew = 5 * time.Second
		for _, n := range r.nodes {
			n.clock.jump(between(r.rng, 0, r.skew))
		}
	}
	if !r.quiet && r.rng.IntN(2) == 0 {
		r.severed = &severable{Bucket: r.bucket}
		r.nodes[r.rng.IntN(len(r.nodes))].bucket = r.severed
	}
	r.trace.note("plan: clocks differ by up to %v, a node loses the bucket %v", r.skew, r.severed != nil)
}

func (r *regions) startTransactions() bool {
	if !r.plain {
		return r.workload.startTransactions()
	}
	_, ok := r.cluster.createTopic(txnTopic, txnPartitions, r.plan.remote(true))
	return ok
}

func (r *regions) run() {
	first, second := &nemesis{cluster: r.cluster}, &nemesis{cluster: r.second}
	first.startNodes()
	if !r.converge("at the start") || !r.createMainTopic() || !r.startTransactions() {
		return
	}
	for id := 1; id <= 2; id++ {
		w := newRepeater(r.workload, id)
		r.repeaters = append(r.repeaters, w)
		r.spawn(id, w.run)
	}
	if !r.restores && !r.follow() {
		return
	}
	if !r.restores && r.plan.publishes {
		r.reader.txns.read = map[string]string{}
		r.reader.spawn(104, r.reader.readTransactions)
	}
	shown := r.endure(first, second)
	first.killNodes()
	r.trace.note("the first cluster is lost; the second one has everything up to %v", shown.Format(time.StampMilli))
	r.cancel()
	r.lose()
	r.bucket.SetFaults(buckettest.Faults{})
	second.healAll()
	r.reader.stop(time.Minute)
	r.running.Wait()
	if !r.replace() || !r.second.converge("after the promotion") {
		return
	}
	r.check(shown)
}

// setBrokerKey sets a key of all brokers of another cluster. A failure is a violation of c.
func (c *cluster) setBrokerKey(of *cluster, key, value string) bool {
	client := of.client()
	defer client.Close()
	var err error
	if !within(time.Minute, 200*time.Millisecond, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		var result kadm.AlterConfigsResponses
		if result, err = kadm.NewClient(client).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: key, Value: &value}}); err == nil {
			err = result[0].Err
		}
		c.trace.note("set %s=%s: %v", key, value, err)
		return err == nil
	}) {
		c.fail("set %s=%s: %v", key, value, err)
	}
	return err == nil
}

// follow starts the second cluster and lets it follow the first one.
func (r *regions) follow() bool {
	r.second.startNodes()
	if !r.second.converge("the second cluster") || !r.setBrokerKey(r.second, metadata.FollowsKey, r.nodes[0].image().ClusterID()) {
		return false
	}
	for began := time.Now(); time.Since(began) < 2*time.Minute; time.Sleep(100 * time.Millisecond) {
		if time.Since(began) >= time.Minute { // a backup needs dozens of calls in a row, and may have had no luck
			r.bucket.SetFaults(buckettest.Faults{})
		}
		if image := r.second.nodes[0].image(); image != nil && image.Topic(topic) != nil && image.Topic(txnTopic) != nil {
			return true
		}
	}
	r.fail("the second cluster has no topics after a minute without faults of the bucket")
	return false
}

// endure injects faults, and returns the time up to which the second cluster last reported having
// all records.
func (r *regions) endure(first, second *nemesis) (shown time.Time) {
	for range 4 + r.rng.IntN(6) {
		r.kills++
		m := first
		if r.rng.IntN(3) == 0 && !r.restores {
			m = second
		}
		f := fault{node: 1 + r.rng.IntN(m.plan.nodes), lasts: between(r.rng, 0, 3*time.Second)}
		f.kind = []faultKind{faultKill, faultKill, faultPower, faultTerminate, faultKillAll}[r.rng.IntN(5)]
		share := r.rng.Float64() / 2
		r.bucket.SetFaults([]buckettest.Faults{{}, {}, {SlowDown: share}, {Lost: share}, {Half: share}, {Away: true}, {DelayMax: time.Second}}[r.rng.IntN(7)])
		r.trace.note("nemesis: %s n%d of cluster %d for %v", f.kind, f.node, m.site, f.lasts)
		m.inject(f, r.rng)
		time.Sleep(between(r.rng, 0, 2*time.Second))
		shown = r.shown(shown)
	}
	// Otherwise the first cluster is lost while it recovers from the last fault.
	if r.rng.IntN(2) == 0 || r.restores || r.quiet || !r.plan.publishes {
		r.bucket.SetFaults(buckettest.Faults{})
		first.healAll()
		second.healAll()
		r.converge("before its loss")
	}
	if r.restores { // the bucket may have failed from the start
		within(time.Minute, 100*time.Millisecond, func() bool { return r.directory() != "" })
	}
	if r.quiet {
		r.cancel()
		r.running.Wait()
		time.Sleep(15 * time.Second)
		return time.Now()
	}
	time.Sleep(between(r.rng, 0, 5*time.Second))
	if r.severed != nil {
		r.trace.note("nemesis: a node loses the bucket")
		r.severed.severed.Store(true)
		time.Sleep(between(r.rng, 0, 15*time.Second))
	}
	return r.shown(shown)
}

// shown returns the time up to which the second cluster has all records, according to its status.
func (r *regions) shown(before time.Time) time.Time {
	for _, n := range r.second.nodes {
		inc := n.running()
		if inc == nil || n.image() == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		status, err := inc.broker.Region(ctx)
		cancel()
		if err == nil && status.Applied > 0 {
			r.trace.note("the second cluster has everything up to %v", time.UnixMilli(status.Applied).Format(time.StampMilli))
			return time.UnixMilli(status.Applied).Add(-r.skew)
		}
	}
	return before
}

// replace promotes or restores the second cluster.
func (r *regions) replace() bool {
	id := r.directory()
	if id == "" {
		r.fail("there is no backup of the first cluster")
		return false
	}
	if r.restores {
		r.second.startNodes()
		if !r.second.converge("the new cluster") || !r.setBrokerKey(r.second, metadata.BucketDirectoryKey, id) {
			return false
		}
	} else if !r.setBrokerKey(r.second, metadata.PromoteKey, id) {
		return false
	}
	for began := time.Now(); time.Since(began) < 5*time.Minute; time.Sleep(100 * time.Millisecond) {
		image := r.second.nodes[0].image()
		if image != nil && image.Follows() == "" && image.Topic(topic) != nil && image.Topic(txnTopic) != nil {
			return true
		}
	}
	r.fail("the second cluster has not replaced the first one after 5 minutes")
	return false
}

// directory returns the bucket directory of the first cluster; empty without a backup.
func (r *regions) directory() string {
	for o, err := range r.bucket.List(context.Background(), "", "") {
		if err != nil {
			break
		}
		if directory, rest, _ := strings.Cut(o.Key, "/"); strings.HasPrefix(rest, "backups/") && !strings.Contains(directory, r.own()) {
			return directory
		}
	}
	return ""
}

func (r *regions) own() string {
	for _, n := range r.second.nodes {
		if image := n.image(); image != nil {
			return image.ClusterID()
		}
	}
	return "none"
}

// check compares the second cluster with the history of the first cluster's clients.
func (r *regions) check(shown time.Time) {
	logs := r.second.readAll(topic, r.plan.partitions, kgo.ReadUncommitted())
	if logs == nil {
		return
	}
	for _, w := range r.repeaters {
		w.check(r.second, logs, shown)
	}
	visible := r.second.readAll(txnTopic, txnPartitions, kgo.ReadCommitted())
	there := map[string]int{}
	for _, log := range visible {
		for _, value := range log {
			there[value]++
		}
	}
	for value, by := range r.reader.txns.read {
		if there[value] == 0 {
			r.fail("invariant 12: %s received record %s in the second cluster, where it belongs to no committed transaction after the promotion", by, value)
		}
	}
	if reported := r.reported(); r.plan.publishes && reported.After(shown) {
		shown = reported
	}
	last := map[int]int{} // by writer
	for _, t := range r.txns.all {
		n := 0
		for _, value := range t.values {
			if there[value] > 1 {
				r.fail("invariant 9: transactional record %s exists %d times after the promotion", value, there[value])
			}
			n += min(there[value], 1)
		}
		switch {
		case n > 0 && n < len(t.values):
			r.fail("invariant 11: %d of %d records of %v exist after the promotion", n, len(t.values), t)
		case t.outcome == committed && n == 0 && t.ended.Before(shown):
			r.fail("invariant 1: %v was committed at %v, but is missing; the second cluster had everything up to %v",
				t, t.ended.Format(time.StampMilli), shown.Format(time.StampMilli))
		case t.outcome == aborted && n > 0:
			r.fail("invariant 12: %v was not committed, but exists after the promotion", t)
		}
		if n > 0 {
			last[t.writer] = t.number
		}
	}
	if r.exact() && !r.plain {
		r.checkOffsets(last)
	}
}

// reported returns the time in the result of the promotion or restore.
func (r *regions) reported() time.Time {
	result, _, err := restore.Takeover(context.Background(), r.bucket, r.directory(), r.own())
	if result == nil {
		r.fail("there is no result: %v", err)
		return time.Time{}
	}
	r.trace.note("result: %+v", result)
	if doubts := strings.Contains(strings.Join(result.Notes, " "), "only some"); doubts && r.exact() {
		r.fail("the result doubts transactions, although the first cluster wrote cuts: %q", result.Notes)
	}
	return time.UnixMilli(result.Reported).Add(-r.skew)
}

// checkOffsets checks that each writer's committed offset belongs to its last transaction that
// survived.
func (r *regions) checkOffsets(last map[int]int) {
	client := r.second.client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for writer := 1; writer <= 3; writer++ {
		offsets, err := kadm.NewClient(client).FetchOffsets(ctx, txnGroup(writer))
		at, _ := offsets.Lookup(txnTopic, 0)
		if number, _ := strconv.Atoi(at.Metadata); number != last[writer] {
			r.fail("invariant 11: the last transaction of writer %d has number %d, but its offset is that of %d after the promotion (%v)",
				writer, last[writer], number, err)
		}
	}
}

// severable is one node's connection to the bucket, which a test can cut.
type severable struct {
	bucket.Bucket
	severed atomic.Bool
}

func (s *severable) err(op, key string) error {
	return &bucket.Error{Op: op, Key: key, Kind: bucket.ErrUnavailable, Err: errors.New("this node cannot reach the bucket")}
}

func (s *severable) Create(ctx context.Context, key string, content io.Reader, size int64) error {
	if s.severed.Load() {
		return s.err("create", key)
	}
	return s.Bucket.Create(ctx, key, content, size)
}

func (s *severable) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	if s.severed.Load() {
		return func(yield func(bucket.Object, error) bool) { yield(bucket.Object{}, s.err("list", prefix)) }
	}
	return s.Bucket.List(ctx, prefix, after)
}

// checkPacks compares the packs published for a second region with the disks of the stopped nodes:
// the packs must have the same batches, including all batches that the tier lacks.
func (c *cluster) checkPacks(image *metadata.Image) {
	if !c.plan.publishes {
		return
	}
	ctx := context.Background()
	packs, err := format.ListPacks(ctx, c.bucket, image.BucketDirectory(), image.ClusterID())
	if err != nil || len(packs) == 0 {
		c.fail("no packs were published: %v", err)
		return
	}
	published := map[kafka.TopicPartition]map[kafka.Offset]record.Batch{}
	for _, o := range packs {
		p, err := format.OpenPack(bucket.NewReader(ctx, c.bucket, o.Key), o.Size)
		if err != nil {
			c.fail("%s: %v", o.Key, err)
			return
		}
		for _, e := range p.Entries {
			b := make([]byte, e.Length)
			if _, err = c.bucket.ReadAt(ctx, o.Key, b, e.Position); err == nil {
				err = e.Check(b)
			}
			if err != nil {
				c.fail("%s: %v", o.Key, err)
				return
			}
			if published[e.Partition] == nil {
				published[e.Partition] = map[kafka.Offset]record.Batch{}
			}
			for batch, rest, _ := record.Next(b); batch != nil; batch, rest, _ = record.Next(rest) {
				if old := published[e.Partition][batch.BaseOffset()]; old != nil && !sameBatch(old, batch, c.compacted[e.Partition.String()]) {
					c.fail("invariant 2: partition %s was published with two batches at offset %d", e.Partition, batch.BaseOffset())
				}
				published[e.Partition][batch.BaseOffset()] = batch
			}
		}
	}
	for _, n := range c.nodes {
		err := store.Batches(ctx, n.disk, dataDir, func(id kafka.TopicPartition, b record.Batch) error {
			p := image.Partition(id)
			if !c.tiered[id.String()] || p == nil || !slices.Contains(p.Replicas, kafka.BrokerID(n.id)) {
				return nil
			}
			tier := image.TierOf(id).End
			switch copied := published[id][b.BaseOffset()]; {
			case copied == nil && b.NextOffset() > tier:
				c.fail("partition %s: the batch at offset %d is neither in a pack nor in the tier, which ends at %d", id, b.BaseOffset(), tier)
			case copied != nil && !bytes.Equal(copied, b):
				c.fail("invariant 2: partition %s was published with another batch at offset %d", id, b.BaseOffset())
			}
			return nil
		})
		if err != nil {
			c.fail("cannot read the disk of node %d: %v", n.id, err)
		}
	}
}

// sameBatch reports whether two batches with the same base offset are copies of the same batch.
// Compaction may have removed records from either, between the packs of two leaders.
func sameBatch(a, b record.Batch, compacted bool) bool {
	if same := bytes.Equal(a, b); same || !compacted {
		return same
	}
	if a.LeaderEpoch() != b.LeaderEpoch() || a.NextOffset() != b.NextOffset() {
		return false
	}
	seen := map[kafka.Offset]string{}
	for _, batch := range []record.Batch{a, b} {
		for r, err := range new(record.Codecs).Records(batch, 0) {
			text := fmt.Sprintf("%q %q", r.Key, r.Value)
			if old, ok := seen[r.Offset]; err != nil || ok && old != text {
				return false
			}
			seen[r.Offset] = text
		}
	}
	return true
}
