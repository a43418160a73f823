package standby

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/txn"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/tier"
)

// Options configure a Service.
type Options struct {
	NodeID       kafka.BrokerID
	Store        metadata.Store
	Bucket       bucket.Bucket
	Remote       replica.Remote // reads the followed cluster's uploaded segments in Bucket
	Static       *config.Config // the node's configuration without dynamic keys
	Memory       memory.Limit   // a memory limit lowers readBytes
	Replicas     *replica.Manager
	Peers        peer.Endpoint // nil on a node without peers
	Groups       Groups
	Transactions Transactions
	Backups      *backup.Service
	Uploads      *tier.Manager
	FS           vfs.FS
	Dir          string // the data directory
	// Poll is the longest time between two polls of the bucket; 0 means 5 s.
	Poll   time.Duration
	Clock  clock.Clock
	Logger *slog.Logger
}

// Groups is the part of backup.Node that a Service uses.
type Groups interface {
	// Follow stores offsets of a group on its coordinator if they are newer than the coordinator's
	// offsets and the group has no members.
	Follow(ctx context.Context, g backup.Group) error
	// Followed returns this node's groups that have something from Follow, and the number of
	// partitions of __consumer_offsets that it has searched.
	Followed(ctx context.Context) (groups []backup.Text, shards int)
}

// Transactions is the part of txn.Service that a Service uses.
type Transactions interface {
	Inherit(context.Context, []txn.Owner) error
}

// Service makes this cluster follow another one, for as long as the metadata configure it as a
// standby.
type Service struct {
	o     Options
	tally restore.Tally // the bucket, as the controller's node reads the backups
	every atomic.Int64  // time.Duration between the followed cluster's last two publications (packs); 0 if unknown
	mu    struct {
		contain.Mutex
		node    NodeStatus // as of the last poll for new records
		status  *Status    // the whole cluster's status, on the controller's node; nil elsewhere
		failed  map[string]string
		cut     *backup.Cut // the transactions that may be committed here; see currentCut
		final   bool
		reading time.Time // when leader.read began; zero outside of it

		released map[kafka.TopicPartition]kafka.Offset // on the controller's node; see holds.go
	}
}

const (
	// defaultPoll is the longest time between two polls of the bucket. Polls happen as often as the
	// followed cluster publishes records, but at least pollMin apart.
	defaultPoll = 5 * time.Second
	pollMin     = time.Second
	// retryPause is the pause after a failure.
	retryPause = time.Second
)

// New returns a Service; Run starts it.
func New(o Options) *Service {
	o.Poll = cmp.Or(o.Poll, defaultPoll)
	s := &Service{o: o, tally: restore.Tally{Bucket: o.Bucket}}
	s.mu.failed = map[string]string{}
	if o.Peers != nil {
		statusRPC.Handle(o.Peers, s.serveStatus)
	}
	return s
}

// Run works until ctx ends.
func (s *Service) Run(ctx context.Context) {
	var done sync.WaitGroup
	defer done.Wait()
	r := &reader{s: s}
	r.reset()
	r.recallCut() // before a promotion can choose its cut
	l := &leader{s: s}
	done.Go(func() { s.repeat(ctx, "metadata", l.poll) })
	v := &saver{s: s}
	done.Go(func() { s.repeat(ctx, takenOver, v.poll) })
	s.repeat(ctx, "records", r.poll)
}

// errAgain ends a poll and starts the next one at once.
var errAgain = errors.New("more to do")

func again(err error) bool { return errors.Is(err, errAgain) || errors.Is(err, restore.ErrOutdated) }

// repeat calls poll as often as the followed cluster publishes records, and at once if the
// cluster's configuration changes.
func (s *Service) repeat(ctx context.Context, what string, poll func(context.Context, *metadata.Image) error) {
	changed := make(chan struct{}, 1)
	var watch sync.WaitGroup
	defer watch.Wait()
	cursor := s.o.Store.Subscribe(s.o.Store.Image().Offset())
	watch.Go(func() { backup.WatchDirectory(ctx, cursor, func() { chans.Signal(changed) }) })
	for ctx.Err() == nil {
		img := s.o.Store.Image()
		err := poll(ctx, img)
		pause := s.o.Poll
		if every := time.Duration(s.every.Load()); every > 0 {
			pause = min(pause, max(every, pollMin))
		}
		if every := publishInterval(img); every > 0 {
			pause = min(pause, max(every, pollMin))
		}
		switch {
		case again(err):
			continue
		case err != nil:
			pause = min(pause, retryPause)
		case img.Promotes() != "":
			pause = min(pause, promotePoll)
		}
		s.note(ctx, what, err)
		pace.SleepOrWake(ctx, s.o.Clock, pause, changed)
	}
}

// publishInterval returns the followed cluster's publish interval; 0 unless it is set in the
// metadata. An estimate from the times of its packs (the published objects) can be too high,
// because empty packs are deleted when the next one is written.
func publishInterval(img *metadata.Image) time.Duration {
	all := img.Config(metadata.Resource{Type: metadata.BrokerResource})
	millis, err := strconv.ParseInt(all["region.publish.interval.ms"], 10, 32)
	if err != nil || img.Follows() == "" {
		return 0
	}
	return time.Duration(millis) * time.Millisecond
}

// note records the result of a poll. It logs each new error once, and logs when the errors end.
func (s *Service) note(ctx context.Context, what string, err error) {
	if ctx.Err() != nil {
		return
	}
	s.mu.Lock()
	before := s.mu.failed[what]
	delete(s.mu.failed, what)
	if err != nil {
		s.mu.failed[what] = err.Error()
	}
	s.mu.Unlock()
	switch {
	case what == takenOver && err != nil && before != err.Error():
		s.o.Logger.Warn("cannot save the records of the replaced cluster in the bucket; trying again", "error", err)
	case what == takenOver:
	case err != nil && before != err.Error():
		s.o.Logger.Warn("cannot follow the other cluster; trying again", "what", what, "error", err)
	case err == nil && before != "":
		s.o.Logger.Info("following the other cluster works again", "what", what)
	}
}
