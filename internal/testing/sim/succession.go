package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/buckettest"
)

const (
	// generations is the number of clusters in a run.
	generations = 4
	// localTopic has no remote storage.
	localTopic = "local"
	// packsSwept is long enough for a cluster to delete the packs that it no longer needs.
	packsSwept = 25 * time.Minute
)

// succession is a run in which each cluster replaces its predecessor.
type succession struct {
	rng       *rand.Rand
	all       []*cluster
	now       *cluster // the cluster that accepts writes
	directory string
	stalls    bool // the current cluster cannot upload
	topics    map[string]*written
	groups    map[string]*committedAt // by group name, which equals the name of the group's topic
	acked     int
	kills     int
}

// written is a topic with one partition, from its producer's view.
type written struct {
	values []string
	times  []time.Time // of the acknowledgements
	safe   int         // number of records reported to be in the bucket
}

// committedAt is the last commit of a group.
type committedAt struct {
	offset int64
	time   time.Time
	safe   bool
}

// RunSuccession runs a seed in which clusters are stopped or lost one after another, even while
// they save the data that they took over. Each cluster is restored from the bucket, or has followed
// and is promoted. Records reported to be in the bucket must be in the next cluster, and each
// result must be true. It must be called in a bubble of testing/synctest.
func RunSuccession(seed uint64) Report {
	s := &succession{rng: rand.New(rand.NewPCG(seed, 0x737563)), topics: map[string]*written{}, groups: map[string]*committedAt{}}
	first := s.begin(s.plan(seed, false))
	if s.start(first) {
		s.directory = first.nodes[0].image().ClusterID()
		for len(s.all) < generations && len(first.failures()) == 0 && s.replace() {
		}
	}
	return s.end()
}

// begin creates the first cluster, with a bucket that does not fail.
func (s *succession) begin(p *plan) *cluster {
	first := newCluster(p)
	s.all, s.now = []*cluster{first}, first
	first.bucket.SetFaults(buckettest.Faults{})
	return first
}

// end ends all clusters and returns the result of the run.
func (s *succession) end() Report {
	for _, c := range s.all {
		c.end()
	}
	return Report{Acked: s.acked, Kills: s.kills}.of(s.all...)
}

func (s *succession) fail(format string, args ...any) {
	s.all[0].fail("cluster %d: %s", s.now.site, fmt.Sprintf(format, args...))
}

// plan draws a cluster. A cluster that stalls writes no records to the bucket.
func (s *succession) plan(seed uint64, stalls bool) *plan {
	p := &plan{seed: seed, nodes: []int{1, 1, 3}[s.rng.IntN(3)], tiered: true, syncTime: slices.Repeat([]time.Duration{time.Millisecond}, 3),
		delayMin: 50 * time.Microsecond, delayMax: time.Millisecond,
		set: []string{"bucket=file:///bucket", "auto.create.topics.enable=false", "log.scrub.interval.ms=3600000", "log.cleaner.backoff.ms=15000",
			fmt.Sprint("backup.interval.ms=", []int{1000, 60_000}[s.rng.IntN(2)])}}
	if p.publishes = !stalls && s.rng.IntN(3) > 0; p.publishes {
		p.set = append(p.set, "region.publish.interval.ms=1000")
	}
	if stalls {
		p.set = append(p.set, "remote.log.manager.copy.max.bytes.per.second=1")
	}
	return p
}

func (s *succession) start(c *cluster) bool {
	c.trace.note("plan: cluster %d has %d nodes and %v", c.site, c.plan.nodes, c.plan.set)
	c.startNodes()
	return c.converge(fmt.Sprint("cluster ", c.site))
}

// replace lets the current cluster work and end, and the next cluster take over.
func (s *succession) replace() bool {
	old, stalls := s.now, len(s.all) < generations-1 && s.rng.IntN(3) == 0
	next := old.another(s.plan(old.plan.seed, stalls), len(s.all), 50*len(s.all))
	s.all = append(s.all, next)
	follows := s.rng.IntN(2) == 0
	if follows && (!s.start(next) || !old.setBrokerKey(next, metadata.FollowsKey, s.directory)) {
		return false
	}
	id := old.nodes[0].image().ClusterID()
	if !s.work() {
		return false
	}
	lost := time.Now()
	uploaded := s.uploaded()
	switch {
	case follows && !old.setBrokerKey(next, metadata.PromoteKey, id), !follows && !(s.start(next) && old.setBrokerKey(next, metadata.BucketDirectoryKey, s.directory)):
		return false
	}
	s.now, s.stalls = next, stalls
	result := s.await()
	return result != nil && s.check(result, lost, uploaded) && s.awaitSaved()
}

// work writes and commits, and then stops or loses the cluster.
func (s *succession) work() bool {
	c := s.now
	client := c.client(kgo.ProducerLinger(0))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	rounds := s.rng.IntN(4)
	if c.site == 0 {
		rounds++
	}
	for round := range rounds {
		if err := s.round(ctx, client, fmt.Sprintf("t%d-%d", c.site, round)); err != nil {
			s.fail("%v", err)
			return false
		}
	}
	if s.stalls && c.plan.nodes == 1 {
		time.Sleep(packsSwept)
	}
	time.Sleep(between(s.rng, 0, 2*time.Second))
	if s.rng.IntN(3) == 0 {
		c.trace.note("cluster %d is stopped", c.site)
		s.groupsAreSafe()
		for _, n := range c.nodes {
			n.stop(30 * time.Second)
		}
	} else {
		c.trace.note("cluster %d is lost", c.site)
		s.kills++
		c.killNodes()
	}
	return true
}

// round creates a topic, writes to all topics, and sometimes flushes one.
func (s *succession) round(ctx context.Context, client *kgo.Client, name string) error {
	adm := kadm.NewClient(client)
	config := map[string]*string{metadata.RemoteStorageKey: new("true"), "retention.ms": new("-1")}
	if s.rng.IntN(2) == 0 {
		config["segment.ms"] = new("1000")
	}
	for _, name := range []string{localTopic, name} {
		if s.topics[name] != nil {
			continue
		}
		own := config
		if name == localTopic {
			own = nil
		}
		if _, err := adm.CreateTopic(ctx, 1, -1, own, name); err != nil {
			return fmt.Errorf("create topic %s: %w", name, err)
		}
		s.topics[name] = &written{}
	}
	names := slices.Sorted(maps.Keys(s.topics))
	for range 3 {
		for _, name := range names {
			if err := s.write(ctx, client, name); err != nil {
				return err
			}
		}
		time.Sleep(between(s.rng, 0, 1500*time.Millisecond))
	}
	if name = names[1+s.rng.IntN(len(names)-1)]; s.stalls || s.rng.IntN(3) > 0 {
		return nil
	}
	results, err := adm.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: kafkaapi.FlushKey, Value: new("true")}}, name)
	if err != nil || results[0].Err != nil {
		return fmt.Errorf("flush %s: %v, %+v", name, err, results)
	}
	s.topics[name].safe = len(s.topics[name].values)
	s.groupsAreSafe()
	return nil
}

func (s *succession) groupsAreSafe() {
	for _, g := range s.groups {
		g.safe = true
	}
}

// write appends a record to a topic, and lets its group commit the new offset.
func (s *succession) write(ctx context.Context, client *kgo.Client, name string) error {
	w := s.topics[name]
	value := fmt.Sprintf("%s/%d of cluster %d|%01000d", name, len(w.values), s.now.site, 0)
	r, err := client.ProduceSync(ctx, &kgo.Record{Topic: name, Value: []byte(value)}).First()
	if err != nil || r.Offset != int64(len(w.values)) {
		return fmt.Errorf("record %d of %s has the offset %d, %v", len(w.values), name, r.Offset, err)
	}
	w.values, w.times = append(w.values, value), append(w.times, time.Now())
	s.acked++
	offsets := kadm.Offsets{}
	offsets.AddOffset(name, 0, r.Offset+1, -1)
	if err := kadm.NewClient(client).CommitAllOffsets(ctx, name, offsets); err != nil {
		return fmt.Errorf("commit in %s: %w", name, err)
	}
	s.groups[name] = &committedAt{offset: r.Offset + 1, time: time.Now()}
	return nil
}

// await returns the result of the restore or promotion. Meanwhile the bucket fails and nodes are
// killed.
func (s *succession) await() *restore.Result {
	c := s.now
	id := c.nodes[0].image().ClusterID()
	if s.rng.IntN(2) == 0 {
		c.bucket.SetFaults(buckettest.Faults{SlowDown: 0.05, Lost: 0.1, DelayMax: 100 * time.Millisecond})
		for range 2 {
			time.Sleep(between(s.rng, 0, 2*time.Second))
			n := c.nodes[s.rng.IntN(len(c.nodes))]
			s.kills++
			n.crash(nil, false)
			n.start()
		}
		c.bucket.SetFaults(buckettest.Faults{})
	}
	for began := time.Now(); time.Since(began) < 5*time.Minute; time.Sleep(100 * time.Millisecond) {
		result, _, err := restore.Takeover(context.Background(), c.bucket, s.directory, id)
		if image := c.nodes[0].image(); err == nil && result != nil && image != nil && image.Follows() == "" {
			c.trace.note("cluster %d has taken over: %+v", c.site, result)
			if !c.converge("after the takeover") {
				return nil
			}
			return result
		}
	}
	s.fail("it has not replaced the one before it after 5 minutes")
	return nil
}

// awaitSaved waits until the cluster reports that the data it took over is in the bucket, unless
// the cluster cannot upload.
func (s *succession) awaitSaved() bool {
	id := s.now.nodes[0].image().ClusterID()
	for began := time.Now(); time.Since(began) < 5*time.Minute; time.Sleep(100 * time.Millisecond) {
		if _, unsaved, err := restore.Takeover(context.Background(), s.now.bucket, s.directory, id); err == nil && !unsaved {
			s.groupsAreSafe()
			return true
		}
		if s.stalls {
			return true
		}
	}
	s.fail("it has not saved what it took over after 5 minutes")
	return false
}

// end returns the number of a topic's records as an offset.
func (w *written) end() kafka.Offset { return kafka.Offset(len(w.values)) }

// uploaded returns, by topic, the offset up to which segment objects hold the acknowledged records.
// It reads the objects without the metadata and the manifests.
func (s *succession) uploaded() map[string]int {
	ctx, b := context.Background(), s.now.bucket
	have := map[string]bool{}
	for o, err := range b.List(ctx, format.ClusterPrefix(s.directory), "") {
		if name, ok := format.ParseKey(o.Key); err != nil || !ok || name.Manifest {
			continue
		}
		content, err := bucket.ReadAll(ctx, b, o.Key, int(o.Size))
		var segment *format.Segment
		if err == nil {
			segment, err = format.Open(bucket.NewReader(ctx, b, o.Key), o.Size)
		}
		if err != nil {
			s.fail("%s: %v", o.Key, err)
			continue
		}
		for batch, rest, _ := record.Next(content[:segment.Bytes]); batch != nil; batch, rest, _ = record.Next(rest) {
			for r := range new(record.Codecs).Records(batch, 0) {
				have[string(r.Value)] = true
			}
		}
	}
	ends := map[string]int{}
	for name, w := range s.topics {
		for ends[name] < len(w.values) && have[w.values[ends[name]]] {
			ends[name]++
		}
	}
	return ends
}

// check compares the new cluster and its result with the history of the old cluster's clients. The
// clients then continue with the surviving records.
func (s *succession) check(result *restore.Result, lost time.Time, uploaded map[string]int) bool {
	if result.Saved > lost.UnixMilli() || result.Reported > lost.UnixMilli() || len(result.Failed) > 0 {
		s.fail("the result has times after the loss at %d, or failures: %+v", lost.UnixMilli(), result)
	}
	image, records, topics := s.now.nodes[0].image(), 0, 0
	for _, name := range slices.Sorted(maps.Keys(s.topics)) {
		w := s.topics[name]
		var got []string
		if image.Topic(name) != nil {
			logs := s.now.readAll(name, 1, kgo.ReadUncommitted())
			if logs == nil {
				return false
			}
			got, records, topics = logs[0], records+len(logs[0]), topics+1
		}
		s.checkTopic(name, got, uploaded[name], result)
		// The records came from the bucket, and must stay there.
		w.values, w.times, w.safe = got, w.times[:min(len(got), len(w.times))], len(got)
		if image.Topic(name) == nil {
			delete(s.topics, name)
		}
	}
	if result.Records != int64(records) || result.Topics != topics {
		s.fail("the result has %d topics with %d records, the cluster %d with %d", result.Topics, result.Records, topics, records)
	}
	if image.Topic(localTopic) != nil && !slices.Contains(result.Empty, localTopic) {
		s.fail("the result does not name the topic without remote storage: %+v", result)
	}
	s.checkGroups(result)
	return len(s.all[0].failures()) == 0
}

func (s *succession) checkTopic(name string, got []string, uploaded int, result *restore.Result) {
	w, end := s.topics[name], kafka.Offset(len(got))
	switch {
	case len(got) > len(w.values) || !slices.Equal(got, w.values[:len(got)]):
		s.fail("invariant 2: the %d records of %s are not the first ones of the %d that were acknowledged", len(got), name, len(w.values))
		return
	case len(got) < w.safe:
		s.fail("invariant 1: %s has %d records, but the bucket was said to have %d", name, len(got), w.safe)
	case len(got) < uploaded && !slices.ContainsFunc(result.Skipped, func(o restore.Objects) bool { return o.Name == name && int(o.To) >= uploaded }):
		s.fail("%s has %d records; objects have %d, and the result does not say so: %+v", name, len(got), uploaded, result)
	}
	named := end
	for _, l := range result.Lost {
		if l.Topic != name {
			continue
		}
		if named = l.To; l.From != end || l.To > w.end() {
			s.fail("the result says that %d to %d of %s are lost; it had %d records and has %d", l.From, l.To, name, len(w.values), end)
		}
	}
	unnamed := slices.ContainsFunc(result.Lost, func(l restore.Lost) bool { return strings.HasPrefix(l.Topic, "(ID") })
	if named < w.end() && w.times[named].UnixMilli() < result.Reported && !unnamed {
		s.fail("record %d of %s was acknowledged at %d and is lost, but the result does not say so: %+v", named, name, w.times[named].UnixMilli(), result)
	}
}

// checkGroups requires that a group whose commit was saved continues at that commit, or is named in
// the result.
func (s *succession) checkGroups(result *restore.Result) {
	client := s.now.client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	restored := 0
	for _, name := range slices.Sorted(maps.Keys(s.groups)) {
		g := s.groups[name]
		offsets, err := kadm.NewClient(client).FetchOffsets(ctx, name)
		o, ok := offsets.Lookup(name, 0)
		dropped := slices.ContainsFunc(result.Dropped, func(d restore.Dropped) bool { return string(d.Group) == name })
		known := g.safe || g.time.UnixMilli() < result.Reported
		switch {
		case err != nil && !strings.Contains(err.Error(), "GROUP_ID_NOT_FOUND"):
			s.fail("offsets of group %s: %v", name, err)
		case !ok && known && !dropped:
			s.fail("group %s has no offset, and the result does not say so: %+v", name, result)
		case ok && (dropped || s.topics[name] == nil):
			s.fail("group %s has an offset, although it or its topic is lost: %+v", name, result)
		case ok && known && o.At != min(g.offset, int64(len(s.topics[name].values))):
			s.fail("group %s continues at %d; it had committed %d, and its topic has %d records", name, o.At, g.offset, len(s.topics[name].values))
		}
		if delete(s.groups, name); ok {
			s.groups[name] = &committedAt{offset: o.At, time: time.Now()}
			restored++
		}
	}
	if restored != result.Groups {
		s.fail("the result has %d groups, the cluster %d", result.Groups, restored)
	}
}
