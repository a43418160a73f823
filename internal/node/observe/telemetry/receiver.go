package telemetry

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
)

const (
	instancesMax      = 16_384  // maximum client instances per node, as in Kafka
	seriesMax         = 100_000 // maximum series per node
	instanceSeriesMax = 10_000
	// A node keeps at most one series per memoryPerSeries bytes of its memory limit. Most of a
	// series' memory is needed during a scrape.
	memoryPerSeries = 32 << 10
	decodersMax     = 2 // maximum pushes decoded at a time
	// lingerMin is the shortest time for which values are kept, so that a scrape sees them.
	lingerMin = time.Minute
)

// InstanceID identifies one run of a client. It has the same UUID format as a topic ID.
type InstanceID = kafka.TopicID

// Options configure a Receiver.
type Options struct {
	Configs  func() Configs // the current subscriptions
	MaxBytes int32          // maximum size of a push, before and after decompression
	Memory   memory.Limit
	Codecs   *record.Codecs
	Clock    clock.Clock
	Logger   *slog.Logger
}

// Receiver keeps the metrics that clients send to one node. It is safe for concurrent use.
type Receiver struct {
	opts                    Options
	instancesMax, seriesMax int
	compiled                atomic.Pointer[subscriptions]
	decoders                chans.Semaphore

	mu struct {
		contain.Mutex
		instances map[instanceKey]*instance
		users     map[string]usage // each principal's use of the limits on clients and series
		swept     time.Time
		stats     Stats
	}
}

// New returns a Receiver, which needs no closing.
func New(opts Options) *Receiver {
	r := &Receiver{opts: opts, seriesMax: seriesMax, decoders: make(chans.Semaphore, decodersMax)}
	if opts.Memory > 0 {
		r.seriesMax = int(min(seriesMax, opts.Memory/memoryPerSeries))
	}
	r.instancesMax = min(instancesMax, r.seriesMax)
	r.mu.instances, r.mu.users = map[instanceKey]*instance{}, map[string]usage{}
	return r
}

func (r *Receiver) terms(c Client, id InstanceID) Terms {
	configs, s := r.opts.Configs(), r.compiled.Load()
	if s == nil || !maps.EqualFunc(s.configs, configs, maps.Equal) {
		s = compile(configs, r.opts.Logger)
		r.compiled.Store(s)
	}
	return s.terms(c, id)
}

// Subscribe returns the metrics that a client should push, and how often. It generates an instance
// ID if id is zero. The error is THROTTLING_QUOTA_EXCEEDED if the client asks again within its
// interval without having been told to.
func (r *Receiver) Subscribe(c Client, id InstanceID) (Terms, error) {
	if id.IsZero() {
		id = kafka.NewTopicID()
	}
	t, now := r.terms(c, id), r.opts.Clock.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if in := r.instanceLocked(c, t, now); in != nil {
		if !in.mustAsk && now.Sub(in.last) < t.Interval {
			return Terms{}, r.refuseLocked(TooEarly, kafka.ErrThrottlingQuotaExceeded)
		}
		in.last, in.asked, in.mustAsk = now, true, false
	}
	return t, nil
}

// Push is one report of a client.
type Push struct {
	Instance     InstanceID
	Subscription int32 // the ID of the metric subscription that the client was given
	Terminating  bool  // the client is closing
	Codec        record.Codec
	Metrics      []byte // OpenTelemetry's MetricsData; not retained
}

// Push stores a client's metrics. Its errors have the codes of KIP-714. Single values that are
// invalid or exceed a limit are dropped and counted, because an error would lose the others, too.
func (r *Receiver) Push(ctx context.Context, c Client, p Push) error {
	t := r.terms(c, p.Instance)
	in, err := r.admit(c, t, p)
	if in == nil {
		return err
	}
	if r.decoders.Acquire(ctx) != nil {
		return kafka.ErrThrottlingQuotaExceeded // most other codes stop a client's metrics for good
	}
	defer r.decoders.Release()
	d, data := decoder{terms: t}, p.Metrics
	if p.Codec != record.None && len(data) > 0 {
		data, err = r.opts.Codecs.Decompress(nil, p.Codec, data, int64(r.opts.MaxBytes))
	}
	if err == nil {
		err = d.decode(data)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case errors.Is(err, kafka.ErrMessageTooLarge):
		return r.refuseLocked(TooLarge, kafka.ErrTelemetryTooLarge)
	case err != nil:
		return r.refuseLocked(Malformed, kafka.ErrInvalidRecord)
	case r.mu.instances[instanceKey{c.Principal, p.Instance}] != in: // the instance was removed meanwhile
		return r.refuseLocked(TooManyClients, kafka.ErrThrottlingQuotaExceeded)
	}
	r.storeLocked(in, c, &d)
	return nil
}

// admit checks a push, in Kafka's order. It returns no instance if there is nothing to store.
func (r *Receiver) admit(c Client, t Terms, p Push) (*instance, error) {
	now := r.opts.Clock.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.Instance.IsZero() || p.Instance == (InstanceID{15: 1}) { // Kafka reserves these IDs
		return nil, r.refuseLocked(Malformed, kafka.ErrInvalidRequest)
	}
	in := r.instanceLocked(c, t, now)
	switch {
	case in == nil && len(t.Prefixes) > 0:
		return nil, r.refuseLocked(TooManyClients, kafka.ErrThrottlingQuotaExceeded)
	case in == nil:
	case in.closed:
		return nil, r.refuseLocked(Malformed, kafka.ErrInvalidRequest)
	case p.Terminating:
		in.closed, in.expires = true, now.Add(lingerMin)
	case !in.asked && now.Sub(in.last) < t.Interval:
		return nil, r.refuseLocked(TooEarly, kafka.ErrThrottlingQuotaExceeded)
	default:
		in.last, in.asked, in.mustAsk = now, false, p.Subscription != t.ID || !p.Codec.Known()
	}
	switch {
	case p.Subscription != t.ID:
		return nil, r.refuseLocked(Outdated, kafka.ErrUnknownSubscriptionID)
	case !p.Codec.Known():
		return nil, r.refuseLocked(Malformed, kafka.ErrUnsupportedCompressionType)
	case len(p.Metrics) > int(r.opts.MaxBytes):
		return nil, r.refuseLocked(TooLarge, kafka.ErrTelemetryTooLarge)
	}
	return in, nil
}

func (r *Receiver) refuseLocked(why Refusal, err error) error {
	r.mu.stats.Refused[why]++
	return err
}

// Refusal is why a client's request about its metrics was refused.
type Refusal int

const (
	TooEarly Refusal = iota
	Outdated
	TooLarge
	Malformed
	TooManyClients
	refusals
)

func (r Refusal) String() string {
	return [refusals]string{"early", "outdated", "size", "invalid", "clients"}[r]
}

// Drop is why a metric value was not stored, although its push was accepted.
type Drop int

const (
	OverLimit Drop = iota
	Invalid
	Duplicate
	Unsupported
	Unrequested
	drops
)

func (d Drop) String() string {
	return [drops]string{"limit", "invalid", "duplicate", "type", "unrequested"}[d]
}

// Stats are the sizes of a Receiver, and its counts since the start.
type Stats struct {
	Instances int
	Series    int // a long series counts several times
	SeriesMax int
	Pushes    int64
	Refused   [refusals]int64
	Dropped   [drops]int64
}

// Stats returns the current statistics.
func (r *Receiver) Stats() Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sweepLocked(r.opts.Clock.Now())
	s := r.mu.stats
	s.Instances, s.SeriesMax = len(r.mu.instances), r.seriesMax
	return s
}
