package kafkaapi

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
)

// barrierMillis bounds the wait for current metadata before a handler responds that something does
// not exist.
const barrierMillis = 2000

// barriers records when a wait for current metadata ([Handlers.barrier]) last failed. Without a
// controller, a connection full of requests that each need such a wait would otherwise sit through
// every timeout.
type barriers struct {
	mu     contain.Mutex
	failed time.Time
}

// barrier waits until this node has applied all metadata committed so far. Concurrent calls share
// the controller's rounds. After an error, unknown topics may exist, and the client must retry.
//
// Each node applies metadata at its own pace. Suppose that a client creates a topic through node 1
// and produces to node 2 a millisecond later. Node 2 may not know the topic yet, and
// UNKNOWN_TOPIC_OR_PARTITION would make the client fail or back off. So handlers wait for a
// barrier, and look again, before they report that something does not exist. Requests for things
// that exist do not pay for it.
func (h *Handlers) barrier(ctx context.Context) error {
	if err := h.noController(); err != nil {
		return err
	}
	ctx, cancel := h.within(ctx, barrierMillis)
	defer cancel()
	if err := h.Store.Barrier(ctx); err != nil {
		now := h.Clock.Now()
		h.barriers.mu.Lock()
		h.barriers.failed = now
		h.barriers.mu.Unlock()
		return kafka.ErrRequestTimedOut.With("metadata may be stale, no barrier: %v", err)
	}
	return h.waitApplied(ctx)
}

// noController returns an error if this node is stale, or if no controller is known and a recent
// wait for current metadata has failed.
func (h *Handlers) noController() error {
	if h.stale() {
		return kafka.ErrRequestTimedOut.With("metadata may be stale: this broker has no contact with the controller")
	}
	if h.Store.Controller() != kafka.NoLeader {
		return nil
	}
	h.barriers.mu.Lock()
	failed := h.barriers.failed
	h.barriers.mu.Unlock()
	if failed.IsZero() || h.Clock.Now().Sub(failed) > barrierMillis*time.Millisecond {
		return nil
	}
	return kafka.ErrRequestTimedOut.With("metadata may be stale: no controller is known")
}

// partition returns the local replica of a partition.
func (h *Handlers) partition(topic string, index int32) (*replica.Partition, error) {
	t := h.Store.Image().Topic(topic)
	if t == nil {
		return nil, kafka.ErrUnknownTopicOrPartition
	}
	return h.Replicas.Partition(kafka.TopicPartition{Topic: t.ID, Partition: index})
}

// barrierOnce waits for current metadata ([Handlers.barrier]) at most once for a request, however
// many partitions it names. It can be used concurrently.
type barrierOnce struct {
	mu contain.Mutex
	// done is closed when the wait has ended; nil before it starts. Unlike a sync.Once, a channel
	// can be awaited on a simulated clock.
	done chan struct{}
	err  error // why the metadata may be stale
}

// wait waits for current metadata on the first call, and returns the error of that wait on every
// call.
func (s *barrierOnce) wait(ctx context.Context, h *Handlers) error {
	s.mu.Lock()
	first := s.done == nil
	if first {
		s.done = make(chan struct{})
	}
	s.mu.Unlock()
	if !first {
		<-s.done
		return s.err
	}
	defer close(s.done)
	s.err = h.barrier(ctx)
	return s.err
}

// onPartition calls use with a partition. If the error may be due to stale metadata (unknown topic,
// newer leader epoch, leadership not taken over yet), onPartition waits until this node's metadata
// are current and calls use again, so onPartition must run in a request's reply, which may block.
// If that wait fails, an unknown partition is reported as NOT_LEADER_OR_FOLLOWER, on which all
// clients of these APIs refresh their metadata.
func (h *Handlers) onPartition(ctx context.Context, s *barrierOnce, topic string, index int32, use func(*replica.Partition) error) error {
	try := func() error {
		p, err := h.partition(topic, index)
		if err != nil {
			return err
		}
		return use(p)
	}
	err := try()
	if !h.maybeStale(kafka.CodeOf(err), topic, index) {
		return err
	}
	staleErr := s.wait(ctx, h)
	err = try()
	if staleErr != nil && unknown(kafka.CodeOf(err)) {
		return kafka.ErrNotLeaderOrFollower.With("%v", staleErr)
	}
	return err
}

// unknown reports whether the code means that a topic does not exist.
func unknown(code int16) bool {
	return code == kafka.ErrUnknownTopicOrPartition.Code || code == kafka.ErrUnknownTopicID.Code
}

// maybeStale reports whether the error may disappear once this node has applied all committed
// metadata.
func (h *Handlers) maybeStale(code int16, topic string, index int32) bool {
	switch code {
	case kafka.ErrUnknownTopicOrPartition.Code, kafka.ErrUnknownTopicID.Code, kafka.ErrUnknownLeaderEpoch.Code:
		return true
	case kafka.ErrNotLeaderOrFollower.Code:
		return h.leads(h.Store.Image().Topic(topic), index)
	}
	return false
}

// leads reports whether the metadata names this node as the leader. The node may not have taken
// over yet.
func (h *Handlers) leads(topic *metadata.Topic, index int32) bool {
	if topic == nil {
		return false
	}
	p := topic.Partitions.At(index)
	return p != nil && p.Leader == h.NodeID
}

// minWait is the minimum timeout of a request: a commit takes time, even if the client allows none.
const minWait = time.Second

// within returns a context that ends after the client's timeout in milliseconds.
func (h *Handlers) within(ctx context.Context, millis int32) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := h.Clock.AfterFunc(max(time.Duration(millis)*time.Millisecond, minWait), func() {
		cancel(context.DeadlineExceeded)
	})
	return ctx, func() { timer.Stop(); cancel(context.Canceled) }
}

// codeAndText returns the error code and the error message of a response.
func codeAndText(err error) (int16, *string) { return kafka.CodeOf(err), kafka.Message(err) }

// clientError maps the error of a metadata change to the client's error.
func (h *Handlers) clientError(what string, err error) error {
	switch {
	case errors.Is(err, kafka.ErrNotController): // the client need not find another node: every node accepts these requests
		return kafka.ErrRequestTimedOut.With("%s: no controller reached in time: %v", what, err)
	case err == nil, errors.As(err, new(*kafka.Error)):
		return err
	case bucket.IsError(err):
		return bucket.Refusal(what, err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return kafka.ErrRequestTimedOut.With("%s: timed out, may still succeed", what)
	}
	h.Logger.Error("request failed", "what", what, "error", err)
	return kafka.ErrUnknownServerError.With("%s: %v", what, err)
}

// waitApplied returns once this node has opened and closed its replicas as its metadata say, so
// that clients can use the partitions that the response names.
func (h *Handlers) waitApplied(ctx context.Context) error {
	if h.Replicas == nil {
		return nil
	}
	if err := h.Replicas.WaitApplied(ctx, h.Store.Image().Offset()); err != nil {
		return fmt.Errorf("wait for partitions: %w", err)
	}
	return nil
}

// reason describes the request that causes a change. The text is stored with the change in the
// metadata.
func reason(r *Request, api string) string {
	return fmt.Sprintf("%s from client %q", api, r.ClientID)
}

// changesAtOnce is the number of metadata changes of one request that run concurrently, so that
// they can share commits.
const changesAtOnce = 64

// concurrently calls change for 0 to n-1 and waits for all.
func concurrently(n int, change func(i int)) {
	var changes contain.Group
	slots := make(chans.Semaphore, changesAtOnce)
	for i := range n {
		slots.Take()
		changes.Go(func() {
			defer slots.Release()
			change(i)
		})
	}
	changes.Wait()
}
