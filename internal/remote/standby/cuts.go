package standby

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// published is a listing of a cluster's packs and cuts.
type published struct {
	packs []format.PackObject // in the order of their times
	cuts  []cutObject         // in the order of their numbers
}

type cutObject struct {
	key    string
	number int64
}

func listPublished(ctx context.Context, b bucket.Bucket, directory, cluster string) (*published, error) {
	all := &published{}
	for o, err := range b.List(ctx, format.PacksPrefix(directory, cluster), "") {
		if err != nil {
			return nil, err
		}
		if p, ok := format.ParsePackKey(o.Key); ok {
			p.Size = o.Size
			all.packs = append(all.packs, p)
		} else if _, number, ok := backup.ParseCutKey(directory, o.Key); ok {
			all.cuts = append(all.cuts, cutObject{o.Key, number})
		}
	}
	slices.SortStableFunc(all.packs, func(a, b format.PackObject) int { return cmp.Compare(a.Time, b.Time) })
	return all, nil
}

// packsStay is the least time for which packs stay in the bucket.
const packsStay = 10 * time.Minute

// newestCut returns the newest cut whose packs have all arrived, or known if there is no newer such
// cut. known may be nil. damaged lists the keys of newer cuts that cannot be read.
func (p *published) newestCut(ctx context.Context, b bucket.Bucket, known *backup.Cut, now time.Time) (c *backup.Cut, damaged []string, err error) {
	newest := map[kafka.BrokerID]int64{}
	for _, o := range p.packs {
		newest[o.Node] = o.Time
	}
	for _, o := range slices.Backward(p.cuts) {
		if known != nil && o.number <= known.Number {
			break
		}
		c = nil
		for try := 0; try < wrongMax && c == nil && err == nil; try++ {
			c, err = backup.ReadCut(ctx, b, o.key)
		}
		switch {
		case errors.Is(err, bucket.ErrNotFound): // deleted, because there are many newer ones
			return nil, nil, errAgain
		case err != nil:
			return nil, nil, err
		case c == nil:
			damaged = append(damaged, o.key)
		case arrived(c, newest, now):
			return c, damaged, nil
		}
	}
	return known, damaged, nil
}

// arrived reports whether the packs that a cut needs are in the bucket, given the time of each
// node's newest pack. If a node has no packs at all and the needed one is old, they count as
// arrived: they were deleted after the tiers got their records.
func arrived(c *backup.Cut, newest map[kafka.BrokerID]int64, now time.Time) bool {
	for node, needed := range c.Packs {
		if have, ok := newest[node]; have < needed && (ok || now.Sub(time.UnixMilli(needed)) < packsStay) {
			return false
		}
	}
	return true
}

// currentCut returns the cut up to which this node commits transactions, and whether it is the
// promotion's final cut.
func (s *Service) currentCut() (c *backup.Cut, final bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.cut, s.mu.final
}

func (s *Service) setCut(c *backup.Cut, final bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.cut, s.mu.final = c, final
}
