package check

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// Reading a sample of the source's records ends after sampleTime or sampleBytes.
const (
	sampleTime  = 2 * time.Second
	sampleBytes = 128 << 20
)

// TopicReport is a topic that a link would create.
type TopicReport struct {
	Name       string
	Partitions int
	Offsets    int64 // the sum of end minus start over the partitions; compacted topics have fewer records
	Bytes      int64 // the size of one replica
	Estimated  bool  // Bytes is computed from a sample
	Policy     string
}

// Need estimates the space and time that the first copy takes. A negative number means that the
// value is unknown.
type Need struct {
	Bytes       int64 // the size of one replica of all topics
	Replicas    int
	DiskBytes   int64 // the size of all replicas, without the topics that are tiered here
	BucketBytes int64
	FreeBytes   int64 // the free space of all nodes together
	// BytesPerSecond is the rate at which a sample was read from the source, or the link's limit if
	// that is lower.
	BytesPerSecond int64
	// Growth is the bytes per second that were written to the topics in the last hour.
	Growth  int64
	Seconds int64
}

// sampled counts the data that a sample has read from a topic.
type sampled struct{ bytes, offsets, converted int64 }

// checkSizes measures the planned topics, and compares them with this cluster's disks.
func (c *inspection) checkSizes(ctx context.Context) (found finding.List) {
	c.Need = Need{Replicas: int(c.Store.Image().DefaultReplicationFactor()), FreeBytes: -1, BytesPerSecond: -1, Seconds: -1}
	var names []source.Name
	var from []source.Position
	follow := slices.DeleteFunc(slices.Clone(c.plan.Follow), func(f metadata.FollowTopic) bool { return !source.Contains(c.planned, f.Name) })
	for _, f := range follow {
		for i, start := range f.Starts {
			names, from = append(names, source.Name{Topic: f.Name, Index: int32(i)}), append(from, source.Position{Name: source.Name{Topic: f.Name, Index: int32(i)}, Offset: start})
		}
	}
	ends, err := c.Source.Offsets(ctx, source.Latest, names)
	if err != nil {
		found.Add(finding.Warning, "sizes", "some partitions count as empty: %v", err)
	}
	samples, rate := c.sample(ctx, slices.DeleteFunc(from, func(p source.Position) bool { return p.Offset >= ends[p.Name] }), ends)
	recent, _ := c.Source.Offsets(ctx, c.Clock.Now().Add(-time.Hour).UnixMilli(), names) // the result lacks partitions without recent records
	sizes, err := c.Source.Sizes(ctx, names)
	if err != nil && len(names) > 0 {
		found.Add(finding.Notice, "sizes", "estimated from a sample: %v", err)
	}
	var all sampled
	for _, s := range samples {
		all.bytes, all.offsets = all.bytes+s.bytes, all.offsets+s.offsets
	}
	noted, largest := finding.Tally{}, int64(0)
	for _, f := range follow {
		t := TopicReport{Name: f.Name, Partitions: len(f.Starts), Policy: f.Config["cleanup.policy"]}
		s, tiered, lastHour := cmp.Or(samples[f.Name], all), f.Config[metadata.RemoteStorageKey] == "true", int64(0)
		for i, start := range f.Starts {
			n := source.Name{Topic: f.Name, Index: int32(i)}
			offsets := max(0, int64(ends[n]-start))
			size, known := sizes[n]
			if offsets > 0 && (!known || c.plan.Configs[f.Name].Tiered()) { // the sizes of log directories do not include the source's tiered storage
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
			noted.Add("messages of the formats 0 and 1 are converted to format 2", f.Name)
		}
		if there := c.catalog.Topics[f.Name].Replicas; there > c.Replicas {
			noted.Add(strconv.Itoa(there)+" replicas at the source become "+strconv.Itoa(c.Replicas), f.Name)
		}
	}
	found.AddAll(finding.Notice, "topics", "%s: %s", noted)
	found = append(found, c.checkTime(follow, rate)...)
	if all.offsets == 0 && slices.ContainsFunc(c.Topics, func(t TopicReport) bool { return t.Estimated }) {
		c.Seconds = -1
		found.Add(finding.Warning, "sizes", "no sample could be read from the source, so the sizes shown are too small; repeat the check")
	}
	nodes, err := c.Survey(ctx, target.SurveyRequest{})
	if err != nil {
		found.Add(finding.Warning, "disks", "the free space is unknown: %v", err)
		return found
	}
	return append(found, c.checkDisks(nodes.Disks, largest)...)
}

// scale returns n*a/b without an overflow, or 0 if b is 0.
func scale(n, a, b int64) int64 {
	if b == 0 {
		return 0
	}
	return int64(min(float64(n)*float64(a)/float64(b), 1<<50))
}

// checkDisks sets FreeBytes. largest is the size of the largest partition.
func (n *Need) checkDisks(disks []target.Disk, largest int64) (found finding.List) {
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
		found.Add(finding.Blocker, "disks", "the replicas need more than the free space: %s", advice)
	case roomy < min(n.Replicas, len(disks)):
		found.Add(finding.Blocker, "disks", "only %d nodes have room for the largest partition: %s", roomy, advice)
	case n.FreeBytes-n.DiskBytes < total/5 && n.DiskBytes > n.FreeBytes/10:
		found.Add(finding.Warning, "disks", "the disks would be more than 80%% full: %s", advice)
	}
	return found
}

func (c *inspection) checkTime(follow []metadata.FollowTopic, measured int64) (found finding.List) {
	if limit := c.Link.BytesPerSecond; limit > 0 && (measured < 0 || limit < measured) {
		measured = limit
	}
	switch c.BytesPerSecond = measured; {
	case c.Bytes == 0:
		c.Seconds = 0
	case measured > c.Growth:
		c.Seconds = (c.Bytes + measured - c.Growth - 1) / (measured - c.Growth)
	case measured == c.Link.BytesPerSecond:
		found.Add(finding.Blocker, "time", "the topics grow by %d bytes per second, so that the copy would never catch up; raise --rate", c.Growth)
	case measured >= 0:
		found.Add(finding.Warning, "time", "the topics grow by %d bytes per second, which is more than one node has read in the sample", c.Growth)
	}
	risks, tiered := finding.Tally{}, []string{}
	for _, f := range follow {
		tombstones, err := strconv.ParseInt(f.Config["delete.retention.ms"], 10, 64)
		policy := f.Config["cleanup.policy"]
		if strings.Contains(policy, "compact") && err == nil && c.Seconds > max(1, tombstones/1000) {
			risks.Add("the first copy may take longer than delete.retention.ms, and stop; raise that at the source meanwhile", f.Name)
		}
		if strings.Contains(policy, "delete") && c.Seconds > 300 && slices.Max(f.Starts) > 0 {
			risks.Add("the source deletes old records, and a partition stops if the copy has not read them; raise the retention there meanwhile", f.Name)
		}
		if f.Config[metadata.RemoteStorageKey] == "true" && f.Config["local.retention.bytes"]+f.Config["local.retention.ms"] == "" {
			tiered = append(tiered, f.Name)
		}
	}
	found.AddAll(finding.Warning, "time", "%s: %s", risks)
	if len(tiered) > 0 {
		found.Add(finding.Warning, "disks", "without local.retention.bytes or local.retention.ms, tiered topics may also stay on the disks: %s", finding.SomeOf(tiered))
	}
	return found
}

// sample reads the beginnings of partitions from all leaders together. The rate is negative if
// nothing was read.
func (c *inspection) sample(ctx context.Context, from []source.Position, ends map[source.Name]kafka.Offset) (samples map[string]sampled, bytesPerSecond int64) {
	slices.SortStableFunc(from, func(a, b source.Position) int { return cmp.Compare(a.Index, b.Index) }) // so that a short sample covers all topics
	budget, began := int64(sampleBytes), c.Clock.Now()
	if limit := c.Link.BytesPerSecond; limit > 0 {
		budget = min(budget, scale(limit, int64(sampleTime), int64(time.Second)))
	}
	var mu sync.Mutex
	var total int64
	var reading contain.Group
	samples = map[string]sampled{}
	for leader, queue := range c.catalog.ByLeader(from) {
		// add counts a response, and reports whether the budget allows another.
		add := func(parts []rangeread.Result, asked []source.Position) bool {
			mu.Lock()
			defer mu.Unlock()
			for i, part := range parts {
				at := asked[i]
				s, next := samples[at.Topic], at.Offset
				total += int64(len(part.RecordBatches))
				var converted int
				part.RecordBatches, converted, _ = source.WholeBatches(c.Codecs, part.RecordBatches) // invalid batches are reported later, when they are copied
				for w := part.Batches(); w.Next(); {
					s.bytes, next = s.bytes+int64(len(w.Batch)), w.NextOffset()
				}
				if next > at.Offset {
					samples[at.Topic] = sampled{s.bytes, s.offsets + int64(next-at.Offset), s.converted + int64(converted)}
				}
				if next > at.Offset && next < ends[at.Name] {
					queue = append(queue, source.Position{Name: at.Name, Offset: next})
				}
			}
			return total < budget
		}
		reading.Go(func() {
			for more := true; more && len(queue) > 0; {
				asked := queue[:min(len(queue), 32)]
				parts, err := c.Source.FetchOnce(ctx, leader, asked, int32(min(512<<10, max(16<<10, budget/32))))
				queue = queue[len(asked):]
				more = add(parts, asked) && err == nil && c.Clock.Now().Sub(began) < sampleTime
			}
		})
	}
	if reading.Wait(); total == 0 {
		return samples, -1
	}
	return samples, max(1, scale(total, int64(time.Second), int64(max(c.Clock.Now().Sub(began), time.Millisecond))))
}
