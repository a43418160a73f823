package backup

import (
	"context"
	"fmt"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

// divergence returns why img cannot be a later state of the metadata in a backup; empty if it can
// be. saved is the backup's image, or nil if that is damaged. This detects other histories in
// backups without a claim, such as those of older releases and levels.
func divergence(e *Entry, saved, img *metadata.Image) string {
	if e.Offset > img.Offset() {
		return fmt.Sprintf("it has the metadata up to offset %d, which this cluster has not reached", e.Offset)
	}
	if saved == nil {
		return ""
	}
	if saved.NextProducerID() > img.NextProducerID() {
		return "it has later producer IDs"
	}
	for b := range img.Brokers() { // each process of a copy has registered after the copy was made
		was := saved.Broker(b.ID)
		registered := b.Epoch > 0 && metadata.Offset(b.Epoch) <= saved.Offset()
		if was != nil && was.Epoch > b.Epoch || registered && (was == nil || was.Incarnation != b.Incarnation) {
			return fmt.Sprintf("another process ran as broker %d", b.ID)
		}
	}
	for topic := range saved.Topics() {
		for was := range topic.Partitions.All() {
			p := img.Partition(topic.TopicPartition(was.Index))
			if p != nil && (was.LeaderEpoch > p.LeaderEpoch || later(was.Tier, p.Tier) || changedOtherwise(was, p, saved.Offset())) {
				return fmt.Sprintf("it has another state of partition %s/%d", topic.Name, was.Index)
			}
		}
	}
	return ""
}

// changedOtherwise reports whether p and was disagree on the partition's last change up to the
// metadata offset at. Each restart of the partition's leader is such a change.
func changedOtherwise(was, p *metadata.Partition, at metadata.Offset) bool {
	for _, change := range slices.Backward(p.History) {
		if change.Offset <= at && len(was.History) > 0 {
			last := was.History[len(was.History)-1]
			return change.Offset != last.Offset || !change.Time.Equal(last.Time)
		}
	}
	return false
}

// later reports whether tier a is ahead of b, so that b cannot be a later state of a.
func later(a, b *metadata.Tier) bool {
	if a == nil || b == nil {
		return a != nil
	}
	return a.Generation > b.Generation || a.Generation == b.Generation && (a.Start > b.Start || a.End > b.End)
}

// uploadsChecked limits the partitions whose last upload is looked for in the bucket.
const uploadsChecked = 32

// missing describes which of this cluster's objects the bucket lacks; empty if none. Objects
// uploaded before the newest backup count as present: package tier deals with single lost objects.
func (s *Service) missing(ctx context.Context, c *chain, h *history) (string, error) {
	img := s.o.Store.Image()
	claims := img.Claims()
	if img.Follows() != "" || UsesBucket(img) == "" {
		return "", nil
	}
	if h.emptied || h.claim == nil && h.backup == nil && len(claims) > 0 && claims[len(claims)-1].Number > 1 {
		return "has no backup of cluster " + img.ClusterID(), nil
	}
	if h.backup == nil && h.claim != nil && h.claim.Backup > 0 { // a mount vanished just before the claim
		if last, err := c.newest(ctx, nil); last == nil {
			return "has no backup of cluster " + img.ClusterID(), err
		}
	}
	if s.o.HasUpload == nil {
		return "", nil
	}
	saved := metadata.Empty()
	if h.backup != nil {
		var err error
		if saved, err = c.image(ctx, h.backup); saved == nil {
			return "", err
		}
	}
	checked := 0
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			if was := saved.Partition(id); p.Tier.Empty() || was != nil && was.Tier != nil && was.Tier.End >= p.Tier.End {
				continue
			}
			switch has, err := s.o.HasUpload(ctx, c.directory, id, *p.Tier); {
			case err != nil:
				return "", err
			case !has:
				return fmt.Sprintf("lacks the records of %s/%d before offset %d", topic.Name, p.Index, p.Tier.End), nil
			}
			if checked++; checked == uploadsChecked {
				return "", nil
			}
		}
	}
	return "", nil
}

// UsesBucket returns a topic that has records or a table in the bucket, or may write them; empty if
// there is none.
func UsesBucket(img *metadata.Image) string {
	for topic := range img.Topics() {
		if topic.Tiered() || img.Copies(topic) || topic.Config[config.TableKey] == config.TableIceberg {
			return topic.Name
		}
		for p := range topic.Partitions.All() {
			if !p.Tier.Empty() {
				return topic.Name
			}
		}
	}
	return ""
}
