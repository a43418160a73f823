package recall

import (
	"context"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// producersLostAfter is how long a log waits for producer state that is missing from the bucket
// before continuing without it. In a replicated bucket, the state may arrive late.
const producersLostAfter = time.Minute

// Producers implements replica.Remote.
func (r *Reader) Producers(img *metadata.Image, l replica.RemoteLog) replica.ReadProducers {
	if forked(img, l) {
		return nil
	}
	return (&producers{r: r, log: l, since: r.o.Clock.Now()}).attempt
}

// forked reports whether the tier ends with records shared from another topic. Their producer state
// does not apply to the fork.
func forked(img *metadata.Image, l replica.RemoteLog) bool {
	topic, i := img.TopicByID(l.Partition.Topic), int(l.Partition.Partition)
	return topic != nil && l.Tier.Generation == 0 && slices.ContainsFunc(topic.Shares, func(s metadata.Share) bool {
		return i < len(s.Ends) && s.Ends[i] >= l.Tier.End
	})
}

// producers reads the state of the producers at the end of a tier, in several attempts.
type producers struct {
	r   *Reader
	log replica.RemoteLog

	mu     sync.Mutex
	since  time.Time // of the first attempt, or of the last attempt that the bucket did not answer
	failed bool      // the last attempt
}

func (p *producers) attempt(ctx context.Context) ([]byte, error) {
	l, o := p.log, &p.r.o
	state, err := p.r.readProducers(ctx, l)
	missing := lost(err)
	if err == nil {
		err = log.ResetState{Offset: l.Tier.End, Producers: state}.Check()
		missing = err != nil
	}
	if err == nil || ctx.Err() != nil {
		return state, err
	}
	p.mu.Lock()
	now, first := o.Clock.Now(), !p.failed
	if p.failed = true; !missing {
		p.since = now // missing state may have been delayed by this failure
	}
	waited := now.Sub(p.since)
	p.mu.Unlock()
	if missing {
		err = kafka.ErrCorruptMessage.With("%v", err)
	}
	about := []any{"topic", l.Topic, "partition", l.Partition.Partition, "tierEnd", int64(l.Tier.End), "error", err}
	if waited >= producersLostAfter {
		o.Logger.Error("the bucket has lost the state of the producers at the end of the tier; "+
			"retried batches may be duplicated", about...)
		return nil, nil
	}
	if first {
		o.Logger.Warn("cannot continue a log at the end of the tier; trying again", about...)
	}
	return nil, err
}

func (r *Reader) readProducers(ctx context.Context, l replica.RemoteLog) ([]byte, error) {
	id := format.ID(l.Tier.Manifest)
	h, ok := r.catalog.heads.get(l.Partition)
	if !ok || h.id != id {
		m, _, err := r.catalog.loadManifest(ctx, format.ManifestKey(r.o.Directory(), l.Partition, id), id)
		if err != nil {
			return nil, err
		}
		h = &head{manifest: m}
	}
	if len(h.manifest.Objects) == 0 {
		return nil, nil
	}
	o := &h.manifest.Objects[len(h.manifest.Objects)-1]
	if name, _ := format.ParseKey(o.Key); name.Partition != l.Partition || name.End != l.Tier.End { // a fork has other producers
		return nil, nil
	}
	content := bucket.NewReader(ctx, r.o.Bucket, o.Key)
	s, err := r.loader.decode(o, content)
	if err != nil {
		return nil, err
	}
	state, err := s.ReadProducers(content)
	if err != nil && !bucket.IsError(err) {
		err = damaged(r.o.Bucket, o.Key, err)
	}
	return state, err
}
