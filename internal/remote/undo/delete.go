package undo

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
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
	Logger   *slog.Logger
}

// Service deletes, forks and restores topics. It has no goroutine.
type Service struct {
	o     Options
	loads sync.Map // kafka.TopicPartition -> the *recall.Loader of its last step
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

// Delete deletes a topic so that it can be restored. If the topic cannot be saved completely, it is
// not deleted, because the user relies on being able to undo. ctx must end within timeout, for
// which clients are held up at most.
func (s *Service) Delete(ctx context.Context, topic *metadata.Topic, timeout time.Duration) error {
	saving, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.o.Clock.AfterFunc(timeout*3/4, cancel).Stop() // the last quarter is left for the controller
	c := tier.Closing{Attempt: rand.Uint64(), For: timeout}
	for {
		if err := s.save(saving, topic, c); err != nil && s.o.Store.Image().TopicByID(topic.ID) != nil {
			s.reopen(ctx, topic, c.Attempt)
			err = s.explain(ctx, err, timeout/8)
			code := kafka.ErrRequestTimedOut
			if errors.Is(err, kafka.ErrPolicyViolation) {
				code = kafka.ErrPolicyViolation
			}
			return code.With("topic %s is not deleted, because it could not be restored completely: %s. "+
				"Try again, or delete it for good with `chronik topic delete --purge`", topic.Name, *kafka.Message(err))
		}
		cmd := metadata.KeepTopic{ID: topic.ID, Epochs: topic.Epochs()}
		err := metadata.Repeat(ctx, s.o.Clock, func() error { return s.o.Store.KeepTopic(ctx, cmd) })
		if !errors.Is(err, kafka.ErrInvalidUpdateVersion) || !clock.Sleep(ctx, s.o.Clock, retryPause) {
			return err
		}
		topic = cmp.Or(s.o.Store.Image().TopicByID(topic.ID), topic) // a new leader may have accepted records
	}
}

// explain returns the bucket's failure in place of an error that names no cause. A leader that
// waits for the bucket gives up at the same moment as its caller, who never gets its response.
func (s *Service) explain(ctx context.Context, err error, limit time.Duration) error {
	if kafka.CodeOf(err) != kafka.ErrUnknownServerError.Code {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.o.Clock.AfterFunc(limit, cancel).Stop()
	if failed := bucket.Verify(ctx, s.o.Bucket); bucket.IsError(failed) {
		return fmt.Errorf("node %d cannot write to the bucket: %w", s.o.NodeID, failed)
	}
	return err
}

// save uploads everything that is needed to restore a topic after its deletion.
func (s *Service) save(ctx context.Context, topic *metadata.Topic, c tier.Closing) error {
	if topic.Loading() { // the topic has no records of its own yet
		return nil
	}
	for {
		before := s.o.Store.Image().Topic(kafka.OffsetsTopic)
		if err := s.quiesce(ctx, topic, c); err != nil {
			return err
		}
		found, err := s.survey(ctx, &topicGroups{Name: topic.Name, ID: topic.ID})
		if err != nil {
			return err
		}
		if err := s.writeGroups(ctx, topic.ID, found.Groups, linkOf(s.o.Store.Image(), topic)); err != nil {
			return err
		}
		// Begin again if a group coordinator has changed: the new one may have accepted commits.
		after := s.o.Store.Image().Topic(kafka.OffsetsTopic)
		if after == nil || before != nil && before.Epochs() == after.Epochs() {
			return nil
		}
	}
}

// A topic that will stay restorable after its deletion must first stop changing, at a point between
// transactions. If partition 0 were uploaded while partition 1 still accepted records, a
// transaction in both would be restored in part. But if both simply refused all records, a
// transaction that has written to one and still needs the other would stay open, and nothing after
// its first record could be uploaded.
//
// So the leaders are called in rounds. In each round they accept records only from producers that
// had an open transaction in any partition in the previous round. Once a producer has been seen
// without an open transaction, it thus cannot begin another. When no transaction is left open, the
// leaders upload their logs.
//
// The group coordinators take part in the same rounds, with offset commits in place of records.
// Otherwise a transaction could commit its results after its offsets in the topic were saved.

// quiesce runs these rounds.
func (s *Service) quiesce(ctx context.Context, topic *metadata.Topic, c tier.Closing) error {
	for {
		open, err := s.closeRound(ctx, topic, c)
		still := len(c.Allowed)+len(open) == 0
		if err == nil && still && c.Upload {
			return nil
		}
		if err == nil && !still && slices.Equal(open, c.Allowed) {
			clock.Sleep(ctx, s.o.Clock, retryPause)
		}
		if ctx.Err() != nil && len(c.Allowed) > 0 {
			return kafka.ErrRequestTimedOut.With("producer %d has an open transaction in it; see `chronik txn list`", c.Allowed[0])
		}
		if err != nil {
			return err
		}
		c.Allowed = open
		c.Upload = still
	}
}

// closeRound returns the producers whose open transactions have records or offsets in the topic.
func (s *Service) closeRound(ctx context.Context, topic *metadata.Topic, c tier.Closing) ([]kafka.ProducerID, error) {
	var writers []kafka.ProducerID
	var leaders errgroup.Group
	if s.o.Store.Image().Uploads(topic) {
		leaders.Go(contain.Func(func() (err error) {
			writers, err = s.o.Tier.Close(ctx, topic, c)
			return err
		}))
	}
	readers, err := s.survey(ctx, &topicGroups{Name: topic.Name, ID: topic.ID, Close: &closing{c.Attempt, c.For.Milliseconds(), c.Allowed}})
	err = cmp.Or(leaders.Wait(), err)
	return lists.Set(append(writers, readers.Open...)), err
}

func (s *Service) reopen(ctx context.Context, topic *metadata.Topic, attempt uint64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reopenMax)
	defer cancel()
	_, _ = s.closeRound(ctx, topic, tier.Closing{Attempt: attempt}) // on failure, the topic reopens by itself; see reopenMax
}

// Restorable returns the deleted topics that can be restored, what elections have cut off, and the
// ended backups, the latest deletion first.
func Restorable(img *metadata.Image) []metadata.DroppedTier { return restorableAs(img, "") }

// restorableAs is Restorable for the topics with a name; "" stands for all.
func restorableAs(img *metadata.Image, name string) (all []metadata.DroppedTier) {
	for d := range img.DroppedTiers() {
		if d.Restorable != nil && (name == "" || d.Name == name) && isListed(img, d) {
			all = append(all, d)
		}
	}
	slices.SortStableFunc(all, func(a, b metadata.DroppedTier) int { return b.Since.Compare(a.Since) })
	return all
}

// Named returns the topics with a name: the existing one first, then the deleted ones from
// Restorable. If there is none, name is tried as a topic ID.
func Named(img *metadata.Image, name string) (all []Origin) {
	if topic := img.Topic(name); topic != nil {
		all = append(all, Origin{Topic: topic})
	}
	for _, d := range restorableAs(img, name) {
		if d.Name == name && belongsTo(img, d.Topic) == nil {
			all = append(all, Origin{Topic: d.Restorable, Deleted: d.Since})
		}
	}
	if id, err := base64.RawURLEncoding.DecodeString(name); all == nil && err == nil && len(id) == len(kafka.TopicID{}) {
		if topic := img.TopicOrRestorable(kafka.TopicID(id)); topic != nil {
			all = append(all, Origin{Topic: topic, Deleted: img.Dropped(topic.ID).Since, byID: true})
		}
	}
	return all
}

// Incarnations returns the topics that exist or can be restored, and are the same as topic before
// or after an undo; see metadata.Topic.FirstID. The newest is first.
func Incarnations(img *metadata.Image, topic *metadata.Topic) (all []*metadata.Topic) {
	for _, o := range Named(img, topic.Name) {
		if o.Topic.FirstID() == topic.FirstID() {
			all = append(all, o.Topic)
		}
	}
	return all
}

// newest filters a result of Named for the newest incarnation of each topic.
func newest(all []Origin) (kept []Origin) {
	seen := map[kafka.TopicID]bool{}
	for _, o := range all {
		if first := o.Topic.FirstID(); !seen[first] {
			seen[first] = true
			kept = append(kept, o)
		}
	}
	return kept
}

// Purged returns the topic that a purge of name would erase from the bucket, so that it can no
// longer be restored; nil if there is none. Of several incarnations, it returns the newest. A purge
// is final, so a name that different topics have had is an error.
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
	if len(newest(all)) > 1 {
		return all[0].Topic, kafka.ErrInvalidRequest.With("%d topics have the name %s; purge each by its ID: %s", len(all), name, strings.Join(ids, ", "))
	}
	return all[0].Topic, nil
}

// descends reports whether a topic was restored from another one, perhaps in several steps.
func descends(img *metadata.Image, topic *metadata.Topic, from kafka.TopicID) bool {
	for t := topic; t != nil && !t.ForkOf.IsZero(); t = img.TopicOrRestorable(t.ForkOf) {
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
