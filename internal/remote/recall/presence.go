package recall

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
)

const (
	// lookupsMax is the number of objects that one job looks up, one after another.
	lookupsMax = 64
	// lookupTimeout is how long a deletion waits for a store that does not answer.
	lookupTimeout = 10 * time.Second
	// lookupBytes limits the memory for the results.
	lookupBytes = 4 << 20
)

// lookup is what the store has said when it was asked for an object.
type lookup struct {
	at    time.Time
	found bool
	lost  bool // neither is set if the request has failed
}

// Stored implements replica.Remote.
func (r *Reader) Stored(l replica.RemoteLog, from, to kafka.Offset, sure bool) (kafka.Offset, error) {
	var unknown []string
	below := from
	for at := from; at < to && len(unknown) < lookupsMax; {
		o, err := r.catalog.object(l, at, nil) // after a loss, it reloads an outdated manifest
		if err != nil {
			break
		}
		at = o.End
		last, known := r.lookups.get(o.Key)
		switch {
		case !known || r.o.Clock.Now().Sub(last.at).Abs() >= replica.StoredFor:
			unknown = append(unknown, o.Key)
		case len(unknown) > 0:
		case last.lost:
			return below, &replica.LostObject{Key: o.Key, Start: o.Start, End: o.End}
		case sure && !last.found:
			return below, replica.ErrPending
		default:
			below = at
		}
	}
	if below >= to {
		return to, nil
	}
	if len(unknown) > 0 {
		r.downloads.startAhead("lookup of "+l.Partition.String(), func(ctx context.Context) error {
			r.lookUp(ctx, unknown)
			return nil
		})
	}
	return below, replica.ErrPending
}

// lookUp asks the store for objects, up to the first that is lost. Once the store is unavailable,
// that result stands for the remaining ones too.
func (r *Reader) lookUp(ctx context.Context, keys []string) {
	var err error
	for _, key := range keys {
		if !errors.Is(err, bucket.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) {
			limited, cancel := context.WithTimeout(ctx, lookupTimeout)
			_, err = r.o.Bucket.Stat(limited, key)
			cancel()
		}
		if ctx.Err() != nil {
			return
		}
		lost := errors.Is(r.downloads.noteLoss(err), bucket.ErrNotFound)
		r.lookups.put(key, lookup{at: r.o.Clock.Now(), found: err == nil, lost: lost}, int64(128+len(key)))
		if lost {
			return
		}
	}
}
