package cutover

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/compare"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// partitionsAtOnce is the number of partitions that a job reads at a time.
const partitionsAtOnce = 4

// verifiedNote is the key of the note, stored with a linked topic in the metadata, that holds a
// value of type verified, as JSON.
const verifiedNote = "verified"

// verified records how far a topic was found equal to its source, so that a cutover reads only the
// rest.
type verified struct {
	To []kafka.Offset `json:"to"` // how far each partition is verified
	// Stopped is the last time that a partition was stopped, or was resumed by an operator. If it
	// has changed, records may have been replaced since the verification.
	Stopped time.Time `json:"stopped"`
}

func lastStop(img *metadata.Image, t target.Topic) (at time.Time) {
	for p := range t.Partitions.All() {
		at = target.Later(at, img.LinkedPartition(t.TopicPartition(p.Index)).Since)
	}
	return at
}

// verifiedTo returns the offset up to which each partition is known to equal the source.
func verifiedTo(img *metadata.Image, t target.Topic) []kafka.Offset {
	to := make([]kafka.Offset, t.Partitions.Len())
	var v verified
	if json.Unmarshal([]byte(t.Notes[verifiedNote]), &v) == nil && v.Stopped.Equal(lastStop(img, t)) {
		copy(to, v.To)
	}
	return to
}

// Verify compares topics with the source: up to their last stable offsets, or to their cutovers. A
// difference is not an error, but a part of Progress.Compared.
func (s *Runner) Verify(ctx context.Context, r Request) (*Progress, error) {
	if r.Run == "" {
		r.Run = rand.Text()
	}
	return s.advance(ctx, r, func(c *steps, _ context.Context) error {
		c.Step, c.Progress.Run = StepVerify, r.Run
		return c.verify(c.jobKey("verify "+r.Run), c.Topics, compare.Everything)
	})
}

// verify runs the comparison as a job. It returns errRuns until Progress.Compared has the results.
func (c *steps) verify(key string, topics []string, again compare.Depth) error {
	return c.await(key, func(ctx context.Context, own *steps, j *job) error {
		own.Topics = topics
		return own.compareAll(ctx, j, again)
	})
}

func (c *steps) compareAll(ctx context.Context, j *job, again compare.Depth) error {
	here := compare.Here(c.s.Cluster, c.Call, &j.bytes)
	status, topics, err := c.look(ctx)
	if err != nil || len(topics) == 0 {
		return err
	}
	catalog, err := c.source.Catalog(ctx, target.NamesOf(topics))
	if err != nil {
		return err
	}
	all, err := c.ranges(ctx, status, catalog, topics)
	if err != nil {
		return err
	}
	there, known := compare.There(c.s.Cluster, c.source, catalog), []kafka.Offset(nil)
	for _, t := range topics {
		known = append(known, verifiedTo(status.Image, t)...)
	}
	group, comparing := errgroup.WithContext(ctx)
	group.SetLimit(partitionsAtOnce)
	for i := range all {
		if all[i].Difference == "" {
			group.Go(contain.Func(func() error { return compare.Partition(comparing, here, there, &all[i], known[i], again) }))
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	c.Compared = all
	if !c.DryRun {
		err = c.noteVerified(ctx, status.Image, topics, all)
	}
	if again == compare.Everything {
		markStops(status.Image, all)
	}
	if err != nil && again == compare.Everything { // only saving the result has failed; a cutover just has to read these records again
		c.warn("the result was not saved for the cutover: %s", finding.Text(err))
		return nil
	}
	return err
}

// markStops reports each partition whose copying has stopped as different: its records so far are
// equal, but the rest will never arrive.
func markStops(img *metadata.Image, all []compare.Result) {
	for i := range all {
		r := &all[i]
		if state := img.LinkedPartition(img.Topic(r.Topic).TopicPartition(r.Partition)); r.Difference == "" && state.Stopped() {
			r.Difference = fmt.Sprintf("offset %d: the copy has stopped: %s", r.To, state.Stop.Text)
		}
	}
}

// ranges returns the offset ranges to compare, in the order of PartitionsOf. It reads this
// cluster's ends before the source's, so a source that ends earlier must have lost records.
func (c *steps) ranges(ctx context.Context, status *target.Status, catalog *source.Catalog, topics []target.Topic) (all []compare.Result, err error) {
	configs, err := c.source.TopicConfigs(ctx, target.NamesOf(topics))
	if err != nil {
		return nil, err
	}
	var asked []source.Name
	for _, t := range topics {
		there := catalog.Topics[t.Name]
		missing, err := target.Absent(t, there)
		if err != nil {
			return nil, err
		}
		for _, n := range target.PartitionsOf(t) {
			p, ok := status.Partitions[n]
			if !ok {
				return nil, fmt.Errorf("the leader of %s has not responded", n)
			}
			r := compare.Result{Topic: n.Topic, Partition: n.Index, From: target.StartOf(status.Image, t.Topic, p), To: p.LastStable, Difference: missing}
			r.Compacted = strings.Contains(t.Config["cleanup.policy"]+configs[t.Name].Values["cleanup.policy"], "compact")
			if !t.State.Fed() {
				r.To = status.Image.LinkedPartition(t.TopicPartition(n.Index)).Cutover
			}
			switch {
			case missing != "":
			case r.From < r.To && p.End < r.To:
				r.Difference = fmt.Sprintf("offset %d: this cluster ends there, and has lost the copied records up to offset %d", p.End, r.To-1)
			case int(n.Index) < len(there.Partitions):
				asked = append(asked, n)
			case t.State.Fed():
				r.Difference = "the source lacks the partition"
			}
			r.From = min(r.From, r.To)
			all = append(all, r)
		}
	}
	starts, startErr := c.source.Offsets(ctx, source.Earliest, asked)
	ends, err := c.source.Offsets(ctx, source.Latest, asked)
	if err := errors.Join(startErr, err); err != nil {
		return nil, err
	}
	for i := range all {
		r := &all[i]
		n := source.Name{Topic: r.Topic, Index: r.Partition}
		r.SourceStart, r.SourceEnd, r.From = starts[n], ends[n], min(max(r.From, starts[n]), r.To)
		if end, ok := ends[n]; ok && end < r.To {
			r.Difference = fmt.Sprintf("offset %d: the source ends there, and this cluster at %d", end, r.To)
		}
	}
	return all, nil
}

// noteVerified saves the results for the topics that the link still copies. before is the image at
// the start of the job.
func (c *steps) noteVerified(ctx context.Context, before *metadata.Image, topics []target.Topic, all []compare.Result) error {
	var changes []metadata.ChangeLinkedTopic
	for _, t := range topics {
		own := all[:t.Partitions.Len()]
		all = all[len(own):]
		var note []byte
		if !slices.ContainsFunc(own, func(r compare.Result) bool { return r.Difference != "" }) {
			v := verified{Stopped: lastStop(before, t)}
			v.To = lists.Map(own, func(r compare.Result) kafka.Offset { return r.To })
			note, _ = json.Marshal(v) // cannot fail: only numbers and a valid time
		}
		if t.LinkedTopic = c.s.Store.Image().LinkedTopic(t.TopicID()); t.LinkedTopic != nil && t.State.Fed() {
			changes = append(changes, target.Noting(t, verifiedNote, string(note)))
		}
	}
	return c.s.ChangeTopics(ctx, c.Link, changes)
}
