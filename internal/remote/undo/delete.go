package undo

import (
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/tier"
)

// Options configures a Service.
type Options struct {
	NodeID   kafka.BrokerID
	Store    metadata.Store
	Bucket   bucket.Bucket
	Tier     *tier.Manager
	Replicas *replica.Manager
	Groups   *group.Service
	Peers    peer.Endpoint // nil on a node without a cluster listener
	Memory   memory.Limit
	Clock    clock.Clock
}

// Service deletes and restores topics. It has no goroutine.
type Service struct {
	o     Options
	loads sync.Map // kafka.TopicPartition -> the *load of its last step
}

// New returns a Service that handles the calls of other nodes.
func New(o Options) *Service {
	s := &Service{o: o}
	if o.Peers != nil {
		surveyRPC.Handle(o.Peers, s.answerSurvey)
		groupRPC.Handle(o.Peers, s.answerGroup)
	}
	return s
}

// reopenMax limits how long a failed deletion waits for the leaders to accept records again. Even
// without this, they resume once the deletion's timeout has passed.
const reopenMax = time.Second

// Save uploads everything that is needed to restore a topic after its deletion. The caller must
// delete the topic before timeout ends; producers are refused until then. See tier.Manager.Close
// for attempt.
func (s *Service) Save(ctx context.Context, topic *metadata.Topic, attempt uint64, timeout time.Duration) (err error) {
	if topic.Loading() { // the topic has no records of its own yet
		return nil
	}
	if s.o.Store.Image().Uploads(topic) {
		defer func() {
			if err != nil {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reopenMax)
				defer cancel()
				_ = s.o.Tier.Reopen(ctx, topic, attempt) // on failure, the topic reopens by itself; see reopenMax
			}
		}()
		if err := s.o.Tier.Close(ctx, topic, attempt, timeout); err != nil {
			return err
		}
	}
	groups, err := s.survey(ctx, topic)
	if err != nil {
		return err
	}
	return s.writeGroups(ctx, topic.ID, groups)
}

// Kept returns the deleted topics that can be restored, the latest deletion first.
func Kept(img *metadata.Image) (kept []metadata.DroppedTier) {
	for d := range img.DroppedTiers() {
		if d.Kept != nil {
			kept = append(kept, d)
		}
	}
	slices.SortStableFunc(kept, func(a, b metadata.DroppedTier) int { return b.Since.Compare(a.Since) })
	return kept
}

// Named returns the topics with a name: the existing one first, then the deleted ones from Kept. If
// there is none, name is tried as a topic ID.
func Named(img *metadata.Image, name string) (all []Origin) {
	if topic := img.Topic(name); topic != nil {
		all = append(all, Origin{Topic: topic})
	}
	for _, d := range Kept(img) {
		if d.Name == name {
			all = append(all, Origin{Topic: d.Kept, Deleted: d.Since})
		}
	}
	if id, err := base64.RawURLEncoding.DecodeString(name); all == nil && err == nil && len(id) == len(kafka.TopicID{}) {
		if topic := img.TopicOrKept(kafka.TopicID(id)); topic != nil {
			all = append(all, Origin{Topic: topic, Deleted: img.Dropped(topic.ID).Since})
		}
	}
	return all
}

// Purged returns the topic that a purge of name would erase from the bucket, so that it can no
// longer be restored; nil if there is none. A purge is final, so an ambiguous name is an error.
func Purged(img *metadata.Image, name string) (*metadata.Topic, error) {
	all := Named(img, name)
	if len(all) == 0 {
		return nil, nil
	}
	var ids []string
	for _, o := range all {
		if o.Deleted.IsZero() {
			ids = append(ids, o.Topic.ID.String()+" (exists)")
		} else {
			ids = append(ids, o.Topic.ID.String()+" (deleted "+timeText(o.Deleted)+")")
		}
	}
	if len(all) > 1 {
		return all[0].Topic, kafka.ErrInvalidRequest.With("%d topics have the name %s; purge each by its ID: %s", len(all), name, strings.Join(ids, ", "))
	}
	return all[0].Topic, nil
}

// descends reports whether a topic was restored from another one, perhaps in several steps.
func descends(img *metadata.Image, topic *metadata.Topic, from kafka.TopicID) bool {
	for t := topic; t != nil && !t.ForkOf.IsZero(); t = img.TopicOrKept(t.ForkOf) {
		if t.ForkOf == from || slices.ContainsFunc(t.Shares, func(s metadata.Share) bool { return s.Topic == from }) {
			return true
		}
	}
	return false
}

// retryPause is the time between two attempts while groups move to another coordinator.
const retryPause = 100 * time.Millisecond

// retry calls f until it succeeds or ctx ends.
func (s *Service) retry(ctx context.Context, f func() error) error {
	for {
		err := f()
		if err == nil || !clock.Sleep(ctx, s.o.Clock, retryPause) {
			return err
		}
	}
}
