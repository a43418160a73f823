package restore

import (
	"context"
	"errors"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// Each failure loses the records of its last seconds. If the bucket lacks records that it once had,
// the backup itself is at fault, and a restore says so with its exit code. A gap in a log proves
// that. For a log that merely ends early, the proof is its leader's report.

// readChosen reads what the packs of a cluster's takeover promise. A running cluster may add packs
// after those were chosen. They have only the last seconds, so their records are not missing.
func (s *source) readChosen(ctx context.Context, c *ownership.Chain, cluster string) error {
	final, err := ReadFinal(ctx, c.Bucket, c.Directory, cluster)
	if errors.Is(err, ErrNotListed) { // the list is lost; all packs count, as in a plan
		return nil
	}
	if err != nil {
		return err
	}
	s.chosen, err = final.published(ctx, c.Bucket)
	return err
}

// miss adds lost offsets to r.Missing.
func (r *Result) miss(topic string, partition int32, x metadata.OffsetRange, reported int64) {
	if x.End > x.Start {
		r.Missing = append(r.Missing, Lost{topic, partition, x.Start, x.End, reported})
	}
}

func (r *Result) missAll(topic string, partition int32, all history.Ranges, reported int64) {
	for _, x := range all {
		r.miss(topic, partition, x, reported)
	}
}

// joined sorts ranges, and merges those that touch: a restore finds them in other pieces than its
// dry run.
func joined(all []Lost) (merged []Lost) {
	slices.SortStableFunc(all, compareLost)
	for _, l := range all {
		if n := len(merged); n > 0 {
			last := &merged[n-1]
			if last.Topic == l.Topic && last.Partition == l.Partition && l.From <= last.To {
				last.To = max(last.To, l.To)
				continue
			}
		}
		merged = append(merged, l)
	}
	return merged
}

// uploadedPart returns those offsets of tail, which follows the restored log, that the bucket once
// had.
func (s *source) uploadedPart(
	topic *metadata.Topic, p *metadata.Partition, plan *history.Plan, tail history.Ranges,
) history.Ranges {
	if !s.img.Uploads(topic) {
		return nil
	}
	id := topic.TopicPartition(p.Index)
	saved := s.img.TierOf(id).End
	stated := func(epoch kafka.LeaderEpoch, end kafka.Offset) {
		if max(epoch, plan.Epoch) >= p.LastLoss() { // otherwise an election may have cut the records off since
			saved = max(saved, min(end, history.EndOf(plan.Lineage, epoch)))
		}
	}
	offline, reported := s.offline[id], s.known.logs[place{id.Topic.Hex(), id.Partition}]
	stated(offline.LeaderEpoch, offline.End)
	stated(reported.LeaderEpoch, reported.Saved)
	packs := s.packs
	if s.chosen != nil {
		packs = s.chosen
	}
	for _, pack := range packs[id] {
		end := pack.Promised.End
		if taken, replaced := s.final.Facts(id).Takeovers[pack.Cluster]; replaced {
			end = min(end, taken.End)
		}
		stated(pack.Epoch, end)
	}
	// Older reports do not say how far the packs went. But a cluster that has lost only seconds
	// nearly always has earlier packs.
	if !s.img.Has(compat.MissingObjects) && s.img.BacksUp() && len(s.packs) == 0 {
		return tail
	}
	return tail.Within(0, saved)
}

// confirmMissing returns a plan whose Missing is no artefact of a cluster that still runs. Suppose
// that a plan reads backup 7, and retention then deletes an object that backup 8 no longer needs.
// The plan misses it. So if there is a newer backup, only what a second plan misses too counts.
func (s *Service) confirmMissing(ctx context.Context, b bucket.Bucket, q planRequest, first *Result) (*Result, error) {
	if len(first.Missing) == 0 {
		return first, nil
	}
	latest, err := ownership.NewChain(b, first.Directory).Latest(ctx, nil)
	if err != nil {
		return nil, err
	}
	if latest.Number == first.Backup || latest.Restoring != 0 {
		return first, nil
	}
	second, err := s.planOnce(ctx, b, q)
	if err != nil {
		return nil, err
	}
	missed := map[place]history.Ranges{}
	for _, l := range first.Missing {
		at := place{l.Topic, l.Partition}
		missed[at] = missed[at].With(l.From, l.To)
	}
	second.Missing = slices.DeleteFunc(second.Missing, func(l Lost) bool {
		return len(missed[place{l.Topic, l.Partition}].Within(l.From, l.To)) == 0
	})
	return second, nil
}
