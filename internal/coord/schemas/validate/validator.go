package validate

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// Registry is implemented by *[schemas.Service], which documents the methods.
type Registry interface {
	Resolve(subject string) string
	Belongs(subject string, id int32) bool
	BelongsGUID(subject string, guid schemas.GUID) bool
	Peek(context string, id int32, guid schemas.GUID) (schemas.Version, bool)
	Source(schemas.Version) (*schema.Source, error)
	CatchUp(context.Context) error
}

// Validator validates the records that a node appends. It is safe for concurrent use.
type Validator struct {
	registry Registry
	clock    clock.Clock
	log      *slog.Logger

	batches sync.Pool // *Batch
	caches  sync.Map  // context → *serde.Cache[schema.Schema]
	refused [causes]atomic.Int64
	logged  clock.LogLimit[string] // limits the log messages for each topic

	lock  chans.Semaphore // a lock that guards round
	round struct {
		began time.Time
		err   error
	}
}

// New returns a validator. It does nothing until a topic is validated.
func New(r Registry, c clock.Clock, log *slog.Logger) *Validator {
	return &Validator{registry: r, clock: c, log: log, lock: make(chans.Semaphore, 1)}
}

const (
	// roundPause is the minimum time between the starts of two rounds in which this node catches up
	// with the registry.
	roundPause = 20 * time.Millisecond
	// roundMax limits one attempt to catch up with the registry, during which the producer's
	// connection waits.
	roundMax = 2 * time.Second
)

// CatchUp returns nil once this node has all schemas that were registered before a time. The zero
// time means now.
func (v *Validator) CatchUp(ctx context.Context, before time.Time) error {
	if before.IsZero() {
		before = v.clock.Now()
	}
	if err := v.lock.Acquire(ctx); err != nil {
		return err
	}
	defer v.lock.Release()
	if v.round.began.After(before) {
		return v.round.err
	}
	if pause := v.round.began.Add(roundPause).Sub(v.clock.Now()); pause > 0 && !clock.Sleep(ctx, v.clock, pause) {
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, roundMax)
	defer cancel()
	v.round.began = v.clock.Now()
	v.round.err = v.registry.CatchUp(ctx)
	return v.round.err
}

// errMissing means that this node has no such schema.
var errMissing = errors.New("no such schema")

// parsed returns the schema of a context that has an ID.
func (v *Validator) parsed(in string, id serde.ID) (schema.Schema, error) {
	version, ok := v.registry.Peek(in, int32(id.Number), id.GUID)
	if !ok {
		return nil, errMissing
	}
	cache, ok := v.caches.Load(in)
	if !ok {
		const retryAfter = time.Minute
		cache, _ = v.caches.LoadOrStore(in, serde.NewCache(local{v.registry, in}, serde.Parse, v.clock, retryAfter))
	}
	// The cache's key is the GUID, because an import can give a numeric ID another meaning. Get
	// does not wait here: its registry has the type local, which reads only this node's schemas.
	return cache.(*serde.Cache[schema.Schema]).Get(context.Background(), serde.ID{GUID: version.GUID})
}

// local has the schemas of one context that are on this node.
type local struct {
	registry Registry
	context  string
}

func (l local) Schema(_ context.Context, id serde.ID) (*schema.Source, error) {
	version, ok := l.registry.Peek(l.context, 0, id.GUID)
	if !ok {
		return nil, errMissing
	}
	return l.registry.Source(version)
}

// cause is why a batch is refused.
type cause int

const (
	noID cause = iota
	wrongID
	badPayload
	unavailable
	overBudget
	causes
)

// Refusals yields the number of refused batches for each cause.
func (v *Validator) Refusals() iter.Seq2[string, int64] {
	return func(yield func(string, int64) bool) {
		for c, name := range [causes]string{"no_id", "wrong_id", "payload", "unavailable", "budget"} {
			if !yield(name, v.refused[c].Load()) {
				return
			}
		}
	}
}

// ReportUnavailable counts and logs a batch that has to be sent again, because CatchUp has failed.
func (v *Validator) ReportUnavailable(topic string, err error) {
	v.refused[unavailable].Add(1)
	if suppressed, ok := v.logged.Allow(topic, v.clock.Now()); ok {
		v.log.Warn("cannot look up the schema of a record; the producer has to retry",
			"topic", topic, "error", err, "suppressed", suppressed)
	}
}

// ReportPostponed counts and logs a batch that has to be sent again, because its request has used
// up its budget of validation work (RequestSteps).
func (v *Validator) ReportPostponed(topic string) {
	v.refused[overBudget].Add(1)
	if suppressed, ok := v.logged.Allow(topic, v.clock.Now()); ok {
		v.log.Warn("request has too many payloads to check at once; the producer has to retry",
			"topic", topic, "suppressed", suppressed)
	}
}
