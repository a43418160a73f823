package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/standby"
	"chronik/internal/testing/buckettest"
)

// statusLimit is the time in which a healthy cluster must say that it has caught up.
const statusLimit = 3 * time.Minute

// served is what a consumer gets of a partition.
type served struct {
	start, end int64
	values     map[int64]string // by offset
}

// tryRead reads all partitions of a topic.
func (p *protection) tryRead(c *cluster, name string) ([]served, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	client := c.clientOn(p.desk, "reader", kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.KeepControlRecords(), kgo.FetchMaxWait(500*time.Millisecond))
	defer client.Close()
	starts, err := kadm.NewClient(client).ListStartOffsets(ctx, name)
	ends, endsErr := kadm.NewClient(client).ListEndOffsets(ctx, name)
	if err = errors.Join(err, endsErr, starts.Error(), ends.Error()); err != nil {
		return nil, err
	}
	logs, next := make([]served, guardedPartitions), make([]int64, guardedPartitions)
	for i := range int32(guardedPartitions) {
		logs[i] = served{start: starts[name][i].Offset, end: ends[name][i].Offset, values: map[int64]string{}}
		next[i] = logs[i].start
		client.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {i: kgo.NewOffset().At(next[i])}})
	}
	for i := 0; i < len(logs); {
		if next[i] >= logs[i].end {
			i++
			continue
		}
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("at %v of %v: %w", next, logs, err)
		}
		for r := range fetches.RecordsAll() {
			next[r.Partition] = r.Offset + 1
			if !r.Attrs.IsControl() {
				logs[r.Partition].values[r.Offset] = string(r.Value)
			}
		}
	}
	return logs, nil
}

// read is like tryRead, but fails the run and returns nil if it does not succeed in time.
func (p *protection) read(c *cluster, name string) (logs []served) {
	var err error
	if !within(time.Minute, time.Second, func() bool {
		logs, err = p.tryRead(c, name)
		return err == nil
	}) {
		p.fail("invariant 23: cannot read %s in cluster %d: %v", name, c.site, err)
	}
	return logs
}

// compare returns the first record that a log must have and lacks, or must not have. Those below
// from are excused.
func (l *guardedLog) compare(got served, compacted bool, from int64) error {
	for i, r := range l.records {
		value, found := got.values[r.offset]
		sameKey := func(later guardedRecord) bool { return later.key == r.key }
		switch {
		case found && r.offset < l.start:
			return fmt.Errorf("has offset %d, although the records below %d were deleted", r.offset, l.start)
		case found && value != r.value:
			return fmt.Errorf("has %s at offset %d, not %s", value, r.offset, r.value)
		case found, r.offset < max(l.start, l.expired, from):
		case !compacted || !slices.ContainsFunc(l.records[i+1:], sameKey):
			return fmt.Errorf("has the offsets %d to %d, and lacks %s at %d", got.start, got.end, r.value, r.offset)
		}
	}
	return nil
}

// primaryStarts returns where the primary's partitions of a topic begin, after comparing them with
// the ledger. Only the end of tiered storage lets them begin later than the ledger says.
func (p *protection) primaryStarts(t *guardedTopic) (starts [guardedPartitions]int64) {
	for i, got := range p.read(p.cluster, t.name) {
		if _, tieringEnded := t.config["remote.log.delete.on.disable"]; tieringEnded {
			starts[i] = got.start
		}
		if err := t.partitions[i].compare(got, t.compacted, starts[i]); err != nil {
			p.fail("invariant 1: %s/%d of the primary %v", t.name, i, err)
		}
	}
	return starts
}

func (t *guardedTopic) compare(logs []served, starts [guardedPartitions]int64) error {
	for i, got := range logs {
		if err := t.partitions[i].compare(got, t.compacted, starts[i]); err != nil {
			return fmt.Errorf("%s/%d %w", t.name, i, err)
		}
	}
	return nil
}

// awaitProtected returns as soon as the primary says that the bucket has the topics' records.
func (p *protection) awaitProtected(topics []*guardedTopic) bool {
	var all []publish.Protection
	var asked time.Time // a leader states an age in whole milliseconds, at some time after this
	lacks := func(t *guardedTopic) bool {
		return !slices.ContainsFunc(all, func(s publish.Protection) bool {
			return s.Topic == t.name && s.State == publish.Protected && s.Age+time.Millisecond < asked.Sub(p.written)
		})
	}
	if !within(statusLimit, 300*time.Millisecond, func() bool {
		asked = time.Now()
		all = servingNode(p.cluster).running().broker.Parts().Publisher.Protection(context.Background())
		return !slices.ContainsFunc(topics, lacks)
	}) {
		p.fail("invariant 54: the topics are not protected after %v: %+v", statusLimit, all)
	}
	p.trace.note("the primary says %+v", all)
	return p.passing()
}

// servingNode returns the node with the newest metadata.
func servingNode(c *cluster) *node {
	newest := c.newest()
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.image() == newest })]
}

// checkRestore restores a copy of the bucket from the moment at which the topics are protected.
func (p *protection) checkRestore() {
	if len(p.backedUp()) == 0 || !p.awaitProtected(p.backedUp()) {
		return
	}
	rescue := p.startRescue(p.bucket.Clone())
	defer rescue.end()
	defer rescue.killNodes()
	if !p.passing() || !p.setBrokerKey(rescue, metadata.BucketDirectoryKey, p.directory) ||
		p.awaitTakeover(rescue) == nil {
		return
	}
	for _, t := range p.backedUp() {
		if err := t.compare(p.read(rescue, t.name), p.primaryStarts(t)); err != nil {
			p.fail("invariant 54: the topic was protected, but after a restore, %v", err)
		}
	}
}

// startRescue starts an empty cluster on a copy of the bucket.
func (p *protection) startRescue(objects *buckettest.Mem) *cluster {
	p.rescues++
	rescue := p.another(protectionPlan(p.plan.seed, 1), 1+p.rescues, clientsMax+4*p.rescues)
	rescue.bucket = objects
	rescue.startNodes()
	if !rescue.converge("the new cluster") {
		p.fail("%s", rescue.failures()[0])
	}
	return rescue
}

// awaitTakeover returns the result of a restore or promotion, once the cluster has had time to
// delete what its settings make it delete.
func (p *protection) awaitTakeover(c *cluster) (result *restore.Result) {
	id := c.newest().ClusterID()
	if !within(5*time.Minute, 500*time.Millisecond, func() bool {
		result, _, _ = restore.Takeover(context.Background(), c.bucket, p.directory, id) // an error is tried again
		return result != nil && c.newest().Follows() == ""
	}) {
		p.fail("invariant 23: cluster %d has not taken over after 5 minutes", c.site)
		return nil
	}
	p.trace.note("cluster %d has taken over: %+v", c.site, result)
	time.Sleep(6 * time.Second)
	return result
}

// awaitStandby returns as soon as the standby says that it misses no record of the backed-up
// topics. It discards the records that the primary has lost.
func (p *protection) awaitStandby() bool {
	p.follow()
	var status *standby.Status
	var err error
	differs := func(b standby.Behind) bool { return b.Differs }
	misses := func(b standby.Behind) bool {
		named := func(t *guardedTopic) bool { return t.name == b.Topic }
		return slices.ContainsFunc(p.backedUp(), named) && (b.Missing() > 0 || b.Differs)
	}
	if !within(statusLimit, 500*time.Millisecond, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if status, err = servingNode(p.standby).running().broker.Region(ctx); err != nil {
			return false
		}
		if slices.ContainsFunc(status.Behinds, differs) && !p.standby.newest().Discards() {
			p.setBrokerKey(p.standby, metadata.DiscardsKey, "true")
		}
		return status.Applied > p.written.UnixMilli() && !slices.ContainsFunc(status.Behinds, misses)
	}) {
		p.fail("invariant 54: the standby has not caught up after %v: %+v, %v", statusLimit, status, err)
	}
	p.trace.note("the standby says %+v", status)
	return p.passing()
}

// checkStandby reads the standby while it says that it misses nothing. Its status is some seconds
// old, so a difference counts only if it lasts.
func (p *protection) checkStandby() {
	for _, t := range p.backedUp() {
		var err error
		if p.awaitStandby() && !within(time.Minute, 5*time.Second, func() bool {
			var logs []served
			if logs, err = p.tryRead(p.standby, t.name); err == nil {
				err = t.compare(logs, p.primaryStarts(t))
			}
			return err == nil || !p.awaitStandby()
		}) {
			p.fail("invariant 54: the standby says that it misses nothing, but %v", err)
		}
	}
}

// checkPromotion loses the primary, and promotes the standby. Every replica must have the records.
func (p *protection) checkPromotion() {
	topics := p.backedUp()
	time.Sleep(between(p.rng, 0, 8*time.Second))
	if len(topics) == 0 || !p.awaitStandby() || !p.awaitProtected(topics) {
		return
	}
	starts := map[*guardedTopic][guardedPartitions]int64{}
	for _, t := range topics {
		starts[t] = p.primaryStarts(t)
	}
	if !p.awaitProtected(topics) {
		return
	}
	p.trace.note("the primary is lost")
	p.killNodes()
	if !p.setBrokerKey(p.standby, metadata.PromoteKey, p.directory) || p.awaitTakeover(p.standby) == nil {
		return
	}
	check := func(when string, topics []*guardedTopic) {
		for _, t := range topics {
			if err := t.compare(p.read(p.standby, t.name), starts[t]); err != nil {
				p.fail("invariant 54: the standby missed nothing, but %s, %v", when, err)
			}
		}
	}
	check("after its promotion", topics)
	replicated := func(t *guardedTopic) bool {
		return len(p.standby.newest().Topic(t.name).Partitions.At(0).Replicas) > 1
	}
	for _, t := range p.logs {
		p.checkCutOff(p.standby, t)
	}
	for _, n := range p.standby.nodes {
		if p.passing() && len(p.standby.nodes) > 1 && p.standby.converge("after the promotion") {
			n.crash(nil, false)
			check(fmt.Sprintf("without n%d", n.id), lists.Filter(topics, replicated))
			n.start()
		}
	}
}

// checkCutOff restores a topic under another name. It must have the partition as it was before its
// last election, and the other one as it is now.
func (p *protection) checkCutOff(c *cluster, t *guardedTopic) {
	if t.cutOff == nil || !p.passing() {
		return
	}
	p.named++
	name := fmt.Sprint("restored-", p.named)
	client := c.clientOn(p.desk, "restorer")
	defer client.Close()
	if !p.must("restore "+t.name+" as "+name, func(ctx context.Context, _ *kadm.Client) error {
		admin := kadm.NewClient(client)
		admin.SetTimeoutMillis(commandMillis)
		r, err := admin.CreateTopic(ctx, -1, int16(len(c.nodes)), map[string]*string{kafkaapi.RestoreOfKey: &t.name}, name)
		return explained(err, r.ErrMessage)
	}) {
		return
	}
	_, tieringEnded := t.config["remote.log.delete.on.disable"]
	for i, got := range p.read(c, name) {
		want, from := t.partitions[i], int64(0)
		if i == t.cutIndex {
			want = *t.cutOff
		} else if !t.backedUp() || t.elected[i] { // the restore may undo that election too
			continue
		}
		if tieringEnded {
			from = min(got.start, want.end()-1)
		}
		want.expired, want.start = max(want.expired, want.start), 0 // the restore also undoes deletions
		if err := want.compare(got, t.compacted, from); err != nil {
			p.fail("invariant 54: after an election, partition %d of the restored %s %v", i, t.name, err)
		}
	}
	p.must("purge "+name, func(ctx context.Context, _ *kadm.Client) error {
		return deleteTopics(ctx, client, true, name)
	})
}
