package link

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// partitionsAtOnce is the number of partitions that a job reads at a time.
const partitionsAtOnce = 4

// Compared is the result of the verification of a partition.
type Compared struct {
	Topic     string
	Partition int32
	// From and To are the offsets that were compared; To is exclusive.
	From, To kafka.Offset
	// SourceStart is below From if the source has older records than this cluster.
	SourceStart kafka.Offset
	// SourceEnd is above To if the source has newer records than were compared.
	SourceEnd  kafka.Offset
	Compacted  bool  // the last value of each key was compared
	Records    int64 // that both sides have, without markers
	Committed  int64 // those of Records that a read_committed consumer gets
	Hash       string
	Difference string // the first one; empty if the sides are equal
}

// verifiedNote is the key of the note that holds a topic's verified, as JSON.
const verifiedNote = "verified"

// verified records how far a topic was found equal to its source, so that a cutover reads only the
// rest.
type verified struct {
	To []kafka.Offset `json:"to"` // by partition
	// Stopped is the last time that a partition was stopped or resumed by an operator. If it has
	// changed, records may have been replaced since the verification.
	Stopped time.Time `json:"stopped"`
}

func lastStop(img *metadata.Image, t linkedTopic) (at time.Time) {
	for p := range t.Partitions.All() {
		at = later(at, img.LinkedPartition(t.TopicPartition(p.Index)).Since)
	}
	return at
}

// verifiedTo returns the offset up to which each partition is known to equal the source.
func verifiedTo(img *metadata.Image, t linkedTopic) []kafka.Offset {
	to := make([]kafka.Offset, t.Partitions.Len())
	var v verified
	if json.Unmarshal([]byte(t.Notes[verifiedNote]), &v) == nil && v.Stopped.Equal(lastStop(img, t)) {
		copy(to, v.To)
	}
	return to
}

// Verify compares topics with the source: up to their last stable offsets, or to their cutovers. A
// difference is not an error, but a part of Progress.Compared.
func (s *Service) Verify(ctx context.Context, r Request) (*Progress, error) {
	if r.Run == "" {
		r.Run = rand.Text()
	}
	return s.advance(ctx, r, func(c *steps, _ context.Context) error {
		c.Step, c.Progress.Run = StepVerify, r.Run
		return c.verify(c.jobKey("verify "+r.Run), c.Topics, everything)
	})
}

// depth selects which already verified records a verification reads again.
type depth int

const (
	everything depth = iota
	onDoubt          // a compacted partition, if both sides lack a newer offset
	nothing
)

// verify returns errRuns until Compared has the results.
func (c *steps) verify(key string, topics []string, again depth) error {
	return c.await(key, func(ctx context.Context, own *steps, j *job) error {
		own.Topics = topics
		return own.compareAll(ctx, j, again)
	})
}

func (c *steps) compareAll(ctx context.Context, j *job, again depth) error {
	here := c.s.here(c.Call, j)
	status, topics, err := c.look(ctx)
	if err != nil || len(topics) == 0 {
		return err
	}
	catalog, err := c.source.Catalog(ctx, namesOf(topics))
	if err != nil {
		return err
	}
	all, err := c.ranges(ctx, status, catalog, topics)
	if err != nil {
		return err
	}
	there, known := c.s.there(c.source, catalog), []kafka.Offset(nil)
	for _, t := range topics {
		known = append(known, verifiedTo(status.Image, t)...)
	}
	group, comparing := errgroup.WithContext(ctx)
	group.SetLimit(partitionsAtOnce)
	for i := range all {
		if all[i].Difference == "" {
			group.Go(func() error { return compare(comparing, here, there, &all[i], known[i], again) })
		}
	}
	if err := group.Wait(); err != nil {
		return err
	}
	c.Compared = all
	if !c.DryRun {
		err = c.noteVerified(ctx, status.Image, topics, all)
	}
	if again == everything {
		markStops(status.Image, all)
	}
	if err != nil && again == everything { // the result stands; a cutover reads more
		c.warn("the result was not saved for the cutover: %s", text(err))
		return nil
	}
	return err
}

// markStops reports each stopped partition as different: its records so far are equal, but the rest
// will never arrive.
func markStops(img *metadata.Image, all []Compared) {
	for i := range all {
		r := &all[i]
		if state := img.LinkedPartition(img.Topic(r.Topic).TopicPartition(r.Partition)); r.Difference == "" && state.Stopped() {
			r.Difference = fmt.Sprintf("offset %d: the copy has stopped: %s", r.To, state.Stop.Text)
		}
	}
}

// ranges returns the offset ranges to compare, in the order of partitionsOf. It reads this
// cluster's ends before the source's, so a source that ends earlier must have lost records.
func (c *steps) ranges(ctx context.Context, status *Status, catalog *Catalog, topics []linkedTopic) (all []Compared, err error) {
	configs, err := c.source.TopicConfigs(ctx, namesOf(topics))
	if err != nil {
		return nil, err
	}
	var asked []Name
	for _, t := range topics {
		there := catalog.Topics[t.Name]
		missing, err := absent(t, there)
		if err != nil {
			return nil, err
		}
		for _, n := range partitionsOf(t) {
			p, ok := status.Partitions[n]
			if !ok {
				return nil, fmt.Errorf("the leader of %s has not responded", n)
			}
			r := Compared{Topic: n.Topic, Partition: n.Index, From: startOf(status.Image, t.Topic, p), To: p.LastStable, Difference: missing}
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
	starts, startErr := c.source.Offsets(ctx, Earliest, asked)
	ends, err := c.source.Offsets(ctx, Latest, asked)
	if err := errors.Join(startErr, err); err != nil {
		return nil, err
	}
	for i := range all {
		r := &all[i]
		n := Name{r.Topic, r.Partition}
		r.SourceStart, r.SourceEnd, r.From = starts[n], ends[n], min(max(r.From, starts[n]), r.To)
		if end, ok := ends[n]; ok && end < r.To {
			r.Difference = fmt.Sprintf("offset %d: the source ends there, and this cluster at %d", end, r.To)
		}
	}
	return all, nil
}

// absent says why the source does not have the topic that was copied, or returns "".
func absent(t linkedTopic, there *SourceTopic) (string, error) {
	switch {
	case there == nil || errors.Is(there.Err, kerr.UnknownTopicOrPartition):
		return "the source has no topic of that name", nil
	case there.Err != nil:
		return "", fmt.Errorf("the source does not describe topic %s: %w", t.Name, there.Err)
	case recreated(t.LinkedTopic, there):
		return "the source has another topic of that name", nil
	}
	return "", nil
}

// noteVerified saves the results of fed topics. before is the image at the start of the job.
func (c *steps) noteVerified(ctx context.Context, before *metadata.Image, topics []linkedTopic, all []Compared) error {
	var changes []metadata.ChangeLinkedTopic
	for _, t := range topics {
		own := all[:t.Partitions.Len()]
		all = all[len(own):]
		var note []byte
		if !slices.ContainsFunc(own, func(r Compared) bool { return r.Difference != "" }) {
			v := verified{Stopped: lastStop(before, t)}
			for _, r := range own {
				v.To = append(v.To, r.To)
			}
			note, _ = json.Marshal(v) // cannot fail: only numbers and a valid time
		}
		if t.LinkedTopic = c.s.o.Store.Image().LinkedTopic(t.id()); t.LinkedTopic != nil && t.State.Fed() {
			changes = append(changes, noting(t, verifiedNote, string(note)))
		}
	}
	return c.s.changeTopics(ctx, c.Link, changes)
}
