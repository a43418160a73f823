package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/bucket"
	"chronik/internal/kafka"
	"chronik/internal/metadata"
)

// Result describes a restore.
type Result struct {
	Version   int    `json:"version"`
	Directory string `json:"directory"`
	Backup    int64  `json:"backup"` // its number
	Saved     int64  `json:"saved"`  // when the backup was written, in milliseconds since 1970
	Topics    int    `json:"topics"`
	Groups    int    `json:"groups"`
	Records   int64  `json:"records"` // offsets in the bucket
	Lost      []Lost `json:"lost"`
	// Failed are things that could not be restored.
	Failed   []string `json:"failed"`
	Finished int64    `json:"finished"` // milliseconds since 1970; 0 for a plan, or while it runs
}

// Lost are records that the cluster had and the bucket has not: the offsets From up to To.
type Lost struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"`
	Reported  int64        `json:"reported"` // when the original leader reported To, in milliseconds since 1970
}

// source is what a cluster is restored from.
type source struct {
	entry     *Entry
	img       *metadata.Image
	retention *Retention // that belongs to img
	known     *merged
	times     map[place]int64                   // of the reports of logs
	packs     map[kafka.TopicPartition][]Packed // nil if they are not used
}

// Packed says what packs have of a partition, according to the newest one of a node.
type Packed struct {
	Start, End kafka.Offset // of the records in packs
	Log        Log          // of the partition there
	Written    int64        // the time, in milliseconds since 1970
}

// end returns where a partition ends in the packs that continue its tier, and what is known of its log.
func (s *source) end(id kafka.TopicPartition, tier metadata.Tier) (end kafka.Offset, l Log, written int64) {
	at := place{id.Topic.Hex(), id.Partition}
	end, l, written = tier.End, s.known.logs[at], s.times[at]
	packs := s.packs[id]
	slices.SortFunc(packs, func(a, b Packed) int { return cmp.Compare(a.Start, b.Start) })
	for _, p := range packs {
		if p.Start <= max(end, p.Log.Start) {
			end = max(end, p.End)
		}
		if p.Log.End > l.End && p.Log.LeaderEpoch >= l.LeaderEpoch {
			l, written = p.Log, p.Written
		}
	}
	return end, l, written
}

func (c *chain) source(ctx context.Context, number int64) (*source, error) {
	entry, img, err := c.read(ctx, number)
	if err != nil {
		return nil, err
	}
	all, err := reports(ctx, c.bucket, c.directory)
	if err != nil {
		return nil, err
	}
	s := &source{entry: entry, img: img, retention: entry.Retention}
	s.report(all)
	return s, nil
}

// report sets what the nodes know.
func (s *source) report(all []*Report) {
	all = slices.DeleteFunc(all, func(r *Report) bool { return r.Written < s.entry.Written && s.img.Broker(r.Node) == nil }) // of removed nodes
	s.known, s.times = merge(all), map[place]int64{}
	for _, r := range all {
		for _, l := range r.Logs {
			s.times[place{l.Topic, l.Partition}] = r.Written
		}
	}
}

// plan returns the result that a restore would have.
func (s *source) plan(directory string) *Result {
	r := &Result{Version: version, Directory: directory, Backup: s.entry.Number, Saved: s.entry.Written, Groups: len(s.known.offsets)}
	for topic := range s.topics() {
		r.Topics++
		for p := range topic.Partitions.All() {
			var tier metadata.Tier
			if p.Tier != nil {
				tier = *p.Tier
			}
			end, l, written := s.end(topic.TopicPartition(p.Index), tier)
			start := tier.Start
			if tier.Empty() {
				start = max(start, min(l.Start, end))
			}
			r.Records += int64(end - start)
			if l.End > max(end, l.Start) {
				r.Lost = append(r.Lost, Lost{topic.Name, p.Index, max(end, l.Start), l.End, written})
			}
		}
	}
	return r
}

// topics yields the users' topics, each fork after the topic that it was made from.
func (s *source) topics() func(yield func(*metadata.Topic) bool) {
	return func(yield func(*metadata.Topic) bool) {
		for _, forks := range []bool{false, true} {
			for topic := range s.img.Topics() {
				if !topic.Internal && topic.ForkOf.IsZero() != forks && !yield(topic) {
					return
				}
			}
		}
	}
}

// beginRestore lets package mirror restore the cluster, which owns the directory: it follows the lost one and is promoted, so that it also gets the records
// in packs.
func (s *Service) beginRestore(ctx context.Context, c *chain) error {
	img := s.o.Store.Image() // first: a restore that has ended since has changed the configuration
	last, err := c.newest(ctx, nil)
	if err == nil {
		err = s.learn(c.directory, last)
	}
	if err != nil || last.Restoring == 0 {
		return err
	}
	from, err := c.entry(ctx, last.Restoring)
	if err != nil {
		return err
	}
	s.o.Logger.Warn("restoring the cluster from the bucket", "directory", c.directory, "backup", last.Restoring, "cluster", from.Owner())
	all := metadata.Resource{Type: metadata.BrokerResource}
	return s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: all, Base: img.Offset(), Reason: "restoring the cluster", Values: map[string]*string{
		metadata.FollowsKey: &c.directory, metadata.PromoteKey: new(from.Owner()), metadata.RestoresKey: new("true")}}, false)
}

// restore creates what a backup contains and this cluster lacks. It can be repeated. Below metadata.RestoreLevel, it does without packs.
func (s *Service) restore(ctx context.Context, c *chain, number int64) error {
	from, err := c.source(ctx, number)
	if err != nil {
		return err
	}
	r := from.plan(c.directory)
	s.o.Logger.Warn("restoring the cluster from the bucket", "directory", c.directory, "backup", number, "topics", r.Topics, "groups", r.Groups)
	to := &copier{store: s.o.Store, from: from, result: r, static: s.o.Static}
	for _, step := range []func(context.Context) error{to.config, to.access, to.topics, to.droppedTiers, to.producerIDs, func(ctx context.Context) error { return s.restoreGroups(ctx, from, r) }} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	r.Finished = s.o.Clock.Now().UnixMilli()
	if err := writeResult(ctx, c, s.o.Store.Image().ClusterID(), r); err != nil {
		return err
	}
	s.o.Logger.Warn("the cluster is restored from the bucket", "directory", c.directory, "topics", r.Topics, "records", r.Records, "partitions with lost records", len(r.Lost), "failed", len(r.Failed))
	return nil
}

// writeResult keeps the result of an earlier attempt.
func writeResult(ctx context.Context, c *chain, cluster string, r *Result) error {
	content, err := json.Marshal(r)
	if err != nil {
		return err
	}
	err = c.bucket.Create(ctx, resultKey(c.directory, cluster), bytes.NewReader(content), int64(len(content)))
	if errors.Is(err, bucket.ErrExists) {
		return nil
	}
	return err
}

func resultKey(directory, cluster string) string { return directory + "/restores/" + cluster + ".json" }

// fail notes what could not be restored. Errors that may pass end the restore, which is repeated.
func (r *Result) fail(what string, err error) error {
	if err == nil {
		return nil
	}
	if k := (*kafka.Error)(nil); errors.As(err, &k) && !kerr.IsRetriable(kerr.ErrorForCode(k.Code)) {
		r.Failed = append(r.Failed, fmt.Sprintf("%s: %v", what, err))
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

// restoreGroups commits the offsets of groups in topics whose records were restored, at most the end of those.
func (s *Service) restoreGroups(ctx context.Context, from *source, r *Result) error {
	img := s.o.Store.Image()
	for _, id := range slices.Sorted(maps.Keys(from.known.offsets)) {
		g := Group{ID: id}
		for at, o := range from.known.offsets[id] {
			topic := img.Topic(at.topic)
			if topic == nil || from.img.TopicByID(topic.ID) == nil {
				continue
			}
			p := topic.Partitions.At(at.partition)
			if p == nil || p.Tier == nil {
				continue
			}
			if o.Offset > p.Tier.End {
				o.Offset = p.Tier.End
			}
			g.Offsets = append(g.Offsets, o)
		}
		if len(g.Offsets) == 0 {
			continue
		}
		sortOffsets(g.Offsets)
		if err := r.fail("offsets of group "+string(id), s.o.Commit(ctx, g)); err != nil {
			return err
		}
	}
	return nil
}
