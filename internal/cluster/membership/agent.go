package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
)

const (
	defaultLease    = 2 * time.Second
	defaultInterval = 500 * time.Millisecond
	// urgent is the interval between heartbeats while the agent waits for a response, to be
	// unfenced, or to shut down.
	urgent = 50 * time.Millisecond
	// outstandingMax bounds the heartbeats without a response.
	outstandingMax = 4
	// staleGrace is how long after the end of its lease a node still expects the next one. The
	// election of a controller can take that much longer than a lease.
	staleGrace = time.Second
)

// Agent manages the broker's membership. It is safe for concurrent use.
type Agent struct {
	o  Options
	id kafka.BrokerID

	base     time.Time    // the time from which leaseEnd is measured
	leaseEnd atomic.Int64 // nanoseconds since base
	staleAt  atomic.Int64 // nanoseconds since base; see Stale
	epoch    atomic.Int64

	wake    chan struct{}  // a signal on it makes Run send a heartbeat at once
	sending sync.WaitGroup // counts the heartbeats that await a response
	stopped atomic.Bool    // the context of Run has ended

	mu struct {
		sync.Mutex
		state
		changed chan struct{} // closed and replaced when state changes
	}
}

// state holds the agent's view of its membership and the requests made of the agent.
type state struct {
	ready, shuttingDown bool
	fenced              bool  // the last response said that this broker is fenced
	mayShutDown         bool  // a response has allowed this broker to shut down
	over                error // why this process can no longer be a member
	unregistered        bool  // the registration was removed: register again

	sent        uint64 // number of heartbeats sent
	answered    uint64 // sequence number of the latest answered heartbeat
	outstanding int
	failing     bool               // the last heartbeat failed
	leased      bool               // whether the lease was valid when last logged
	spared      metadata.Spared    // as in the last response
	speedTest   metadata.SpeedTest // likewise
}

// New returns an agent that sends no heartbeats before Run.
func New(o Options) *Agent {
	if o.Lease <= 0 {
		o.Lease = defaultLease
	}
	if o.Interval <= 0 {
		o.Interval = defaultInterval
	}
	if o.Disk == nil {
		o.Disk = func() vfs.Progress { return vfs.Progress{} }
	}
	if o.Unreachable == nil {
		o.Unreachable = func() []metadata.Unreachable { return nil }
	}
	if o.Damaged == nil {
		o.Damaged = func() []kafka.TopicPartition { return nil }
	}
	o.Clock = cmp.Or[clock.Clock](o.Clock, clock.System{})
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Fatal == nil {
		o.Fatal = func(error) {}
	}
	a := &Agent{o: o, id: o.Registration.ID, base: o.Clock.Now(), wake: make(chan struct{}, 1)}
	a.epoch.Store(-1)
	a.mu.fenced = true
	a.mu.changed = make(chan struct{})
	return a
}

// Ready reports this node as ready and returns once the controller has unfenced it.
func (a *Agent) Ready(ctx context.Context) error {
	a.mu.Lock()
	a.mu.ready = true
	a.mu.Unlock()
	a.Changed()
	err := a.wait(ctx, func(s *state) bool { return !s.fenced || a.alone() })
	if err != nil {
		return fmt.Errorf("broker %d is not unfenced: %w", a.id, err)
	}
	return nil
}

// LeaseValid reports whether the lease is valid, so that this broker may lead the partitions that
// its image assigns to it. Check the lease when a response is sent. Without other brokers the lease
// is always valid, because no other broker can lead.
func (a *Agent) LeaseValid() bool {
	return a.alone() || a.o.Clock.Now().Sub(a.base) < time.Duration(a.leaseEnd.Load())
}

// Stale reports whether this node has been without an answer from the controller for so long that
// other brokers have probably taken over its partitions. It would not know, so it has to send its
// clients elsewhere.
func (a *Agent) Stale() bool {
	return a.o.Clock.Now().Sub(a.base) >= time.Duration(a.staleAt.Load()) && !a.alone()
}

// SpeedTest returns the test that the controller's last response has asked for.
func (a *Agent) SpeedTest() metadata.SpeedTest {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.speedTest
}

// Spared returns why the controller does not demote this broker in spite of a symptom.
func (a *Agent) Spared() metadata.Spared {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.spared
}

// current records that this node's metadata count as current until the given time.
func (a *Agent) current(until time.Time) { a.staleAt.Store(int64(until.Sub(a.base) + staleGrace)) }

// alone reports whether this is the only broker and the only voter, so that no other broker can
// lead or register without it. The voters matter because a removed broker may still be a voter.
func (a *Agent) alone() bool {
	img := a.o.Controller.Image()
	b := img.Broker(a.id)
	others := slices.ContainsFunc(img.Voters(), func(v metadata.Voter) bool { return v.ID != a.id })
	return img.BrokerCount() == 1 && !others && b != nil && b.Incarnation == a.o.Registration.Incarnation && !a.stopped.Load()
}

// BrokerEpoch returns the epoch of the registration; -1 before the broker has registered.
func (a *Agent) BrokerEpoch() kafka.BrokerEpoch { return kafka.BrokerEpoch(a.epoch.Load()) }

// Changed tells the agent that the result of Options.Damaged has changed, so that it sends a
// heartbeat at once. It does not block.
func (a *Agent) Changed() {
	chans.Signal(a.wake)
}

// Shutdown moves the leaderships of this broker to others. It returns nil once no partition is left
// that another broker could lead and all live brokers know the new leaders. Heartbeats and the
// lease continue while Run runs.
func (a *Agent) Shutdown(ctx context.Context) error {
	if a.BrokerEpoch() < 0 || a.alone() {
		return nil
	}
	a.mu.Lock()
	a.mu.shuttingDown = true
	a.mu.Unlock()
	a.Changed()
	err := a.wait(ctx, func(s *state) bool { return s.mayShutDown })
	if err != nil {
		return fmt.Errorf("broker %d still leads partitions: %w", a.id, err)
	}
	return nil
}

// Status is the agent's state for operators.
type Status struct {
	LeaseValid, Fenced, ShuttingDown bool
	Epoch                            kafka.BrokerEpoch
	// Lease is the time left of the lease; negative once it has expired.
	Lease time.Duration
}

// Status returns the agent's state.
func (a *Agent) Status() Status {
	a.mu.Lock()
	defer a.mu.Unlock()
	return Status{LeaseValid: a.LeaseValid(), Fenced: a.mu.fenced && !a.alone(), ShuttingDown: a.mu.shuttingDown, Epoch: a.BrokerEpoch(),
		Lease: time.Duration(a.leaseEnd.Load()) - a.o.Clock.Now().Sub(a.base)}
}

// wait returns nil once reached returns true, or an error if that state can no longer be reached.
func (a *Agent) wait(ctx context.Context, reached func(*state) bool) error {
	for {
		a.mu.Lock()
		is, over, changed := reached(&a.mu.state), a.mu.over, a.mu.changed
		a.mu.Unlock()
		switch {
		case is:
			return nil
		case over != nil:
			return over
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// update changes the state and wakes the waiters.
func (a *Agent) update(change func(*state)) {
	a.mu.Lock()
	change(&a.mu.state)
	close(a.mu.changed)
	a.mu.changed = make(chan struct{})
	a.mu.Unlock()
}

// beatOf returns the current heartbeat.
func (a *Agent) beatOf(s *state) metadata.Heartbeat {
	lease := metadata.LeaseMissing
	if a.LeaseValid() {
		lease = metadata.LeaseHeld
	}
	return metadata.Heartbeat{
		Lease:        lease,
		Broker:       a.id,
		Epoch:        a.BrokerEpoch(),
		Incarnation:  a.o.Registration.Incarnation,
		Applied:      a.o.Controller.Image().Offset(),
		Ready:        s.ready,
		ShuttingDown: s.shuttingDown,
	}
}

// Controller is the part of *controller.Controller that an agent needs.
type Controller interface {
	Image() *metadata.Image
	WaitApplied(ctx context.Context, offset metadata.Offset) error
	RegisterBroker(ctx context.Context, cmd metadata.RegisterBroker) (kafka.BrokerEpoch, error)
	// Heartbeat does not retry: it fails if the controller cannot be reached.
	Heartbeat(ctx context.Context, beat metadata.Heartbeat) (metadata.HeartbeatAnswer, error)
}

// Options of an [Agent].
type Options struct {
	Controller Controller
	// Registration is sent unchanged. Its Incarnation must match the Incarnation in the process's
	// peer.Identity.
	Registration metadata.RegisterBroker

	// Lease bounds the lease that the controller grants (broker.lease.ms); default 2 s. Interval is
	// the time between heartbeats; default 500 ms.
	Lease    time.Duration
	Interval time.Duration

	// Disk returns how well this node's disk works; nil for an idle disk. It must not block.
	Disk func() vfs.Progress
	// Unreachable returns the brokers that this node cannot reach; nil for none. It must not block.
	Unreachable func() []metadata.Unreachable
	// DiskFull reports whether this node's disk is nearly full; nil for never. It must not
	// block.
	DiskFull func() bool
	// Damaged returns the damaged replicas of this node; nil for none. It must not block. Call
	// Agent.Changed when the result changes.
	Damaged func() []kafka.TopicPartition
	// Complete fills in the remaining evidence of a heartbeat; may be nil. It must not block.
	Complete func(*metadata.Heartbeat)

	Clock  clock.Clock
	Logger *slog.Logger
	// Fatal is called at most once, if the process cannot continue under this broker ID and must
	// exit with the error.
	Fatal func(error)
}

// Register registers this process and waits until this node has applied the registration. It
// retries until the context ends, unless the registration is invalid, or another process still has
// this broker ID after three leases.
func (a *Agent) Register(ctx context.Context) error {
	began := a.o.Clock.Now()
	for try := 1; ; try++ {
		epoch, err := a.o.Controller.RegisterBroker(ctx, a.o.Registration)
		if err == nil {
			a.epoch.Store(int64(epoch))
			if err = a.o.Controller.WaitApplied(ctx, metadata.Offset(epoch)); err != nil {
				return fmt.Errorf(
					"broker %d is registered, but this node has not received the metadata up to offset %d: %w",
					a.id, epoch, err)
			}
			if b := a.o.Controller.Image().Broker(a.id); b == nil || b.Incarnation == a.o.Registration.Incarnation {
				a.current(a.o.Clock.Now().Add(a.o.Lease))
				a.o.Logger.Info("registered", "broker", a.id, "epoch", epoch)
				return nil
			}
			// The node must not serve by these metadata. It stops once Raft has compared the logs.
			err = fmt.Errorf("this node's metadata have another entry %d than the controller's", epoch)
		}
		taken := errors.Is(err, kafka.ErrDuplicateBrokerRegistration) && a.o.Clock.Now().Sub(began) < 3*a.o.Lease
		if !taken && !temporary(err) {
			return fmt.Errorf("register broker %d: %w", a.id, err)
		}
		if try == 1 || try%20 == 0 {
			a.o.Logger.Warn("registration failed; retrying", "broker", a.id, "error", err)
		}
		if !clock.Sleep(ctx, a.o.Clock, min(time.Second, urgent*time.Duration(try))) {
			return fmt.Errorf("register broker %d: %w", a.id, errors.Join(err, ctx.Err()))
		}
	}
}

// temporary reports whether an error is temporary, so that a retry may succeed.
func temporary(err error) bool {
	return !errors.As(err, new(*kafka.Error)) || errors.Is(err, kafka.ErrNotController) || errors.Is(err, kafka.ErrRequestTimedOut)
}
