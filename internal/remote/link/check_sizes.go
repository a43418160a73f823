package link

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A sample ends after sampleTime or sampleBytes.
const (
	sampleTime  = 2 * time.Second
	sampleBytes = 128 << 20
)

// TopicReport is a topic that a link would create.
type TopicReport struct {
	Name       string
	Partitions int
	Offsets    int64 // from the starts to the ends; compacted topics have fewer records
	Bytes      int64 // of one replica
	Estimated  bool  // Bytes is computed from a sample
	Policy     string
}

// Need estimates the space and time that the first copy takes. Negative numbers are unknown.
type Need struct {
	Bytes       int64 // of one replica of all topics
	Replicas    int
	DiskBytes   int64 // of all replicas, without the topics that are tiered here
	BucketBytes int64
	FreeBytes   int64 // of all nodes
	// BytesPerSecond is the rate of a sample, or the link's limit if that is lower.
	BytesPerSecond int64
	// Growth is the bytes per second that were written to the topics in the last hour.
	Growth  int64
	Seconds int64
}

// sampled counts the data that a sample has read from a topic.
type sampled struct{ bytes, offsets, converted int64 }

// checkSizes measures the planned topics, and compares them with this cluster's disks.
func (c *inspection) checkSizes(ctx context.Context) (found findings) {
	c.Need = Need{Replicas: int(c.o.Store.Image().DefaultReplicationFactor()), FreeBytes: -1, BytesPerSecond: -1, Seconds: -1}
	var names []Name
	var from []position
	follow := slices.DeleteFunc(slices.Clone(c.plan.Follow), func(f metadata.FollowTopic) bool { return !has(c.planned, f.Name) })
	for _, f := range follow {
		for i, start := range f.Starts {
			names, from = append(names, Name{f.Name, int32(i)}), append(from, position{Name{f.Name, int32(i)}, start})
		}
	}
	ends, err := c.source.Offsets(ctx, Latest, names)
	if err != nil {
		found.add(Warning, "sizes", "some partitions count as empty: %v", err)
	}
	samples, rate := c.sample(ctx, slices.DeleteFunc(from, func(p position) bool { return p.offset >= ends[p.Name] }), ends)
	recent, _ := c.source.Offsets(ctx, c.o.Clock.Now().Add(-time.Hour).UnixMilli(), names) // lacks the idle partitions
	sizes, err := c.source.sizes(ctx, names)
	if err != nil && len(names) > 0 {
		found.add(Notice, "sizes", "estimated from a sample: %v", err)
	}
	var all sampled
	for _, s := range samples {
		all.bytes, all.offsets = all.bytes+s.bytes, all.offsets+s.offsets
	}
	noted, largest := tally{}, int64(0)
	for _, f := range follow {
		t := TopicReport{Name: f.Name, Partitions: len(f.Starts), Policy: f.Config["cleanup.policy"]}
		s, tiered, lastHour := cmp.Or(samples[f.Name], all), f.Config[metadata.RemoteStorageKey] == "true", int64(0)
		for i, start := range f.Starts {
			n := Name{f.Name, int32(i)}
			offsets := max(0, int64(ends[n]-start))
			size, known := sizes[n]
			if offsets > 0 && (!known || c.plan.configs[f.Name].tiered()) { // log directories lack the source's tier
				size, t.Estimated = max(size, scale(offsets, s.bytes, s.offsets)), true
			}
			if first, ok := recent[n]; ok {
				lastHour += max(0, int64(ends[n]-first))
			}
			if t.Offsets, t.Bytes = t.Offsets+offsets, t.Bytes+size; !tiered {
				largest = max(largest, size)
			}
		}
		c.Topics, c.Bytes, c.Growth = append(c.Topics, t), c.Bytes+t.Bytes, c.Growth+scale(lastHour, s.bytes, s.offsets)/3600
		if tiered {
			c.BucketBytes += t.Bytes
		} else {
			c.DiskBytes += t.Bytes * int64(c.Replicas)
		}
		if samples[f.Name].converted > 0 {
			noted.add("messages of the formats 0 and 1 are converted to format 2", f.Name)
		}
		if there := c.catalog.Topics[f.Name].Replicas; there > c.Replicas {
			noted.add(strconv.Itoa(there)+" replicas at the source become "+strconv.Itoa(c.Replicas), f.Name)
		}
	}
	found.addAll(Notice, "topics", "%s: %s", noted)
	found = append(found, c.checkTime(follow, rate)...)
	if all.offsets == 0 && slices.ContainsFunc(c.Topics, func(t TopicReport) bool { return t.Estimated }) {
		c.Seconds = -1
		found.add(Warning, "sizes", "the source has sent no sample, so that the topics need more disk than shown; repeat the check")
	}
	nodes, err := c.survey(ctx, surveyRequest{})
	if err != nil {
		found.add(Warning, "disks", "the free space is unknown: %v", err)
		return found
	}
	return append(found, c.checkDisks(nodes.Disks, largest)...)
}

// scale returns n*a/b without an overflow, and 0 if b is.
func scale(n, a, b int64) int64 {
	if b == 0 {
		return 0
	}
	return int64(min(float64(n)*float64(a)/float64(b), 1<<50))
}

// checkDisks sets FreeBytes. largest is the size of the largest partition.
func (n *Need) checkDisks(disks []disk, largest int64) (found findings) {
	var total int64
	roomy := 0
	n.FreeBytes = 0
	for _, d := range disks {
		if n.FreeBytes, total = n.FreeBytes+d.Free, total+d.Total; d.Free >= largest {
			roomy++
		}
	}
	const advice = "add disks or nodes, select fewer topics, or tier them with --topic-config remote.storage.enable=true and local.retention.bytes"
	switch {
	case n.DiskBytes > n.FreeBytes:
		found.add(Blocker, "disks", "the replicas need more than the free space: %s", advice)
	case roomy < min(n.Replicas, len(disks)):
		found.add(Blocker, "disks", "only %d nodes have room for the largest partition: %s", roomy, advice)
	case n.FreeBytes-n.DiskBytes < total/5 && n.DiskBytes > n.FreeBytes/10:
		found.add(Warning, "disks", "the disks would be more than 80%% full: %s", advice)
	}
	return found
}

func (c *inspection) checkTime(follow []metadata.FollowTopic, measured int64) (found findings) {
	if limit := c.link.BytesPerSecond; limit > 0 && (measured < 0 || limit < measured) {
		measured = limit
	}
	switch c.BytesPerSecond = measured; {
	case c.Bytes == 0:
		c.Seconds = 0
	case measured > c.Growth:
		c.Seconds = (c.Bytes + measured - c.Growth - 1) / (measured - c.Growth)
	case measured == c.link.BytesPerSecond:
		found.add(Blocker, "time", "the topics grow by %d bytes per second, so that the copy would never catch up; raise --rate", c.Growth)
	case measured >= 0:
		found.add(Warning, "time", "the topics grow by %d bytes per second, which is more than one node has read in the sample", c.Growth)
	}
	risks, tiered := tally{}, []string{}
	for _, f := range follow {
		tombstones, err := strconv.ParseInt(f.Config["delete.retention.ms"], 10, 64)
		policy := f.Config["cleanup.policy"]
		if strings.Contains(policy, "compact") && err == nil && c.Seconds > max(1, tombstones/1000) {
			risks.add("the first copy may take longer than delete.retention.ms, and stop; raise that at the source meanwhile", f.Name)
		}
		if strings.Contains(policy, "delete") && c.Seconds > 300 && slices.Max(f.Starts) > 0 {
			risks.add("the source deletes old records, and a partition stops if the copy has not read them; raise the retention there meanwhile", f.Name)
		}
		if f.Config[metadata.RemoteStorageKey] == "true" && f.Config["local.retention.bytes"]+f.Config["local.retention.ms"] == "" {
			tiered = append(tiered, f.Name)
		}
	}
	found.addAll(Warning, "time", "%s: %s", risks)
	if len(tiered) > 0 {
		found.add(Warning, "disks", "without local.retention.bytes or local.retention.ms, tiered topics may also stay on the disks: %s", someOf(tiered))
	}
	return found
}

// sample reads the beginnings of partitions from all leaders together. The rate is negative if
// nothing was read.
func (c *inspection) sample(ctx context.Context, from []position, ends map[Name]kafka.Offset) (samples map[string]sampled, bytesPerSecond int64) {
	slices.SortStableFunc(from, func(a, b position) int { return cmp.Compare(a.Index, b.Index) }) // each topic comes early
	budget, began := int64(sampleBytes), c.o.Clock.Now()
	if limit := c.link.BytesPerSecond; limit > 0 {
		budget = min(budget, scale(limit, int64(sampleTime), int64(time.Second)))
	}
	var mu sync.Mutex
	var total int64
	var reading sync.WaitGroup
	samples = map[string]sampled{}
	for leader, queue := range c.catalog.byLeader(from) {
		reading.Go(func() {
			for more := true; more && len(queue) > 0; {
				asked := queue[:min(len(queue), 32)]
				parts, err := c.source.fetchOnce(ctx, leader, asked, int32(min(512<<10, max(16<<10, budget/32))))
				queue = queue[len(asked):]
				mu.Lock()
				for i, part := range parts {
					at := asked[i]
					s, next := samples[at.Topic], at.offset
					total += int64(len(part.RecordBatches))
					var converted int
					part.RecordBatches, converted, _ = wholeBatches(c.o.Codecs, part.RecordBatches) // the copy reports invalid ones
					for w := part.Batches(); w.Next(); {
						s.bytes, next = s.bytes+int64(len(w.Batch)), w.NextOffset()
					}
					if next > at.offset {
						samples[at.Topic] = sampled{s.bytes, s.offsets + int64(next-at.offset), s.converted + int64(converted)}
					}
					if next > at.offset && next < ends[at.Name] {
						queue = append(queue, position{at.Name, next})
					}
				}
				more = err == nil && total < budget && c.o.Clock.Now().Sub(began) < sampleTime
				mu.Unlock()
			}
		})
	}
	if reading.Wait(); total == 0 {
		return samples, -1
	}
	return samples, max(1, scale(total, int64(time.Second), int64(max(c.o.Clock.Now().Sub(began), time.Millisecond))))
}

func (c *Catalog) byLeader(from []position) map[kafka.BrokerID][]position {
	all := map[kafka.BrokerID][]position{}
	for _, at := range from {
		leader := c.Topics[at.Topic].Partitions[at.Index].Leader
		all[leader] = append(all[leader], at)
	}
	return all
}

// unreadable returns the topics on which the login lacks READ. Only a fetch can tell, because
// permissions may also come from roles and policies.
func (s *Source) unreadable(ctx context.Context, catalog *Catalog, topics []metadata.FollowTopic) (denied []string) {
	var from []position
	for _, f := range topics {
		from = append(from, position{Name{f.Name, 0}, f.Starts[0]})
	}
	byLeader := catalog.byLeader(from)
	for _, leader := range slices.Sorted(maps.Keys(byLeader)) {
		parts, _ := s.fetchOnce(ctx, leader, byLeader[leader], 1) // other errors pass, and the status shows those that last
		for i, p := range parts {
			if errors.Is(p.Err, kerr.TopicAuthorizationFailed) {
				denied = append(denied, byLeader[leader][i].Topic)
			}
		}
	}
	slices.Sort(denied)
	return denied
}

// sizes returns the size of the largest replica of partitions, as far as the source says.
func (s *Source) sizes(ctx context.Context, partitions []Name) (sizes map[Name]int64, err error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	limited, cancel := context.WithTimeout(ctx, inspectMax/3) // Confluent Cloud may not respond
	defer cancel()
	sizes = map[Name]int64{}
	for _, shard := range s.RequestSharded(limited, kmsg.NewPtrDescribeLogDirsRequest()) {
		resp, ok := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		if err = cmp.Or(err, shard.Err); !ok || resp == nil {
			continue
		}
		if err = cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode)); resp.Version < 3 && len(resp.Dirs) == 0 {
			err = kerr.ClusterAuthorizationFailed // these versions have no error code
		}
		for _, dir := range resp.Dirs {
			for _, t := range dir.Topics {
				for _, p := range t.Partitions {
					sizes[Name{t.Topic, p.Partition}] = max(sizes[Name{t.Topic, p.Partition}], p.Size)
				}
			}
		}
	}
	if err != nil {
		err = s.whyFailed(ctx, kmsg.DescribeLogDirs, "DESCRIBE", err)
	}
	return sizes, err
}
