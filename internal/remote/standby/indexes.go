package standby

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
)

const (
	// readsAtOnce is the number of concurrent requests for packs.
	readsAtOnce = 32
	// cacheBytes limits the memory for the indexes of packs that are kept between polls.
	cacheBytes = 32 << 20
	// newestCached is the number of newest packs whose indexes are kept even if no log needs them.
	newestCached = 64
)

// indexBytes estimates the memory of a pack's index.
func indexBytes(p *format.Pack) int {
	n := 256 + 96*len(p.Entries) + 112*len(p.Ends)
	for i := range p.Entries {
		n += 24 * len(p.Entries[i].Markers)
	}
	return n
}

func (r *reader) cacheFull() bool { return int64(r.cached) >= r.s.o.Memory.Scale(cacheBytes) }

// cacheOnly forgets the indexes of all other packs.
func (r *reader) cacheOnly(objects []format.PackObject) {
	kept := map[string]*format.Pack{}
	r.cached = 0
	for _, o := range objects {
		if p := r.packs[o.Key]; p != nil {
			kept[o.Key] = p
			r.cached += indexBytes(p)
		}
	}
	r.packs = kept
}

// isDamaged counts a corrupt read of the named object, or part of one, and reports whether it now
// counts as damaged. If not, the caller reads it again.
func (r *reader) isDamaged(name string) bool {
	if r.wrong == nil {
		r.wrong = map[string]int{}
	}
	r.wrong[name]++
	return r.wrong[name] >= restore.WrongMax
}

func entryName(key string, e *format.PackEntry) string { return fmt.Sprint(key, "@", e.Position) }

// isDamagedEntry is like isDamaged, for an entry of a pack.
func (r *reader) isDamagedEntry(key string, e *format.PackEntry) bool {
	intact := r.intact(key, e)
	damaged := r.isDamaged(entryName(key, e))
	r.outdated = r.outdated || intact && damaged
	return damaged
}

// intact reports whether a pack's entry is not known to be damaged.
func (r *reader) intact(key string, e *format.PackEntry) bool {
	return !r.damaged[key] && (len(r.wrong) == 0 || r.wrong[entryName(key, e)] < restore.WrongMax)
}

func (r *reader) damagedIn(key string) func(*format.PackEntry) bool {
	return func(e *format.PackEntry) bool { return !r.intact(key, e) }
}

// opened is a pack with its index.
type opened struct {
	format.PackObject
	index *format.Pack
	err   error
}

func (o *opened) read(ctx context.Context, b bucket.Bucket) {
	o.index, o.err = format.OpenPack(bucket.NewReader(ctx, b, o.Key), o.Size)
}

// open returns the index of a pack, an object with the followed cluster's newest records. If the
// index is damaged, the next poll skips the pack, and can get its records only from older packs or
// uploaded segments.
func (r *reader) open(ctx context.Context, object format.PackObject) (*format.Pack, error) {
	o := &opened{PackObject: object, index: r.packs[object.Key]}
	if o.index == nil {
		o.read(ctx, r.s.o.Bucket)
		r.noteRead(ctx, o)
	}
	return o.index, o.err
}

// noteRead caches an index that was just read, or counts its damage.
func (r *reader) noteRead(ctx context.Context, o *opened) {
	if o.err != nil && !bucket.IsError(o.err) && ctx.Err() == nil && r.isDamaged(o.Key) {
		r.damaged[o.Key], r.outdated = true, true
		r.lost = append(r.lost, o.Key)
		r.s.o.Logger.Error("ignoring a damaged pack", "object", o.Key, "error", o.err)
		o.err = errAgain
		return
	}
	if o.err != nil {
		o.err = fmt.Errorf("read %s: %w", o.Key, o.err)
		return
	}
	r.chosen.Limit(o.index)
	if !r.cacheFull() {
		r.packs[o.Key] = o.index
		r.cached += indexBytes(o.index)
	}
}

// indexes opens packs in their order. A pack that was deleted meanwhile is empty. It reads ahead
// further and further, because most callers need only the first packs.
func (r *reader) indexes(ctx context.Context, objects iter.Seq2[int, format.PackObject]) iter.Seq2[*opened, error] {
	return func(yield func(*opened, error) bool) {
		var window []*opened
		size := 1
		flush := func() bool {
			r.openAll(ctx, window)
			for _, o := range window {
				if !yield(o, o.err) {
					return false
				}
			}
			window = window[:0]
			size = min(2*size, readsAtOnce)
			return true
		}
		for _, o := range objects {
			window = append(window, &opened{PackObject: o, index: r.packs[o.Key]})
			if len(window) == size && !flush() {
				return
			}
		}
		flush()
	}
}

// openAll reads the missing indexes concurrently.
func (r *reader) openAll(ctx context.Context, window []*opened) {
	var missing []*opened
	var reads sync.WaitGroup
	for _, o := range window {
		if o.index == nil {
			missing = append(missing, o)
			reads.Go(func() { o.read(ctx, r.s.o.Bucket) })
		}
	}
	reads.Wait()
	for _, o := range missing {
		r.noteRead(ctx, o)
		if errors.Is(o.err, bucket.ErrNotFound) {
			if r.final && !r.damaged[o.Key] { // the list of packs never changes
				r.damaged[o.Key], r.outdated = true, true
			}
			*o = opened{PackObject: o.PackObject, index: &format.Pack{}}
		}
	}
}
