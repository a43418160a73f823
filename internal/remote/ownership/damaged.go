package ownership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
)

// A restore passes over a damaged backup, and uses the one before it. A running cluster must not do
// the same to prove that it owns its directory: the damaged backup may be another's takeover.

var errDamaged = errors.New("it is damaged")

// readsMax is the number of corrupt reads after which a backup counts as damaged.
const readsMax = 3

// backwards calls read for a backup and then for earlier ones, until one is intact. damaged is the
// error of the first backup, if another one was used.
func backwards(number int64, read func(number int64) error) (damaged, err error) {
	for n := number; n >= max(1, number-kept); n-- {
		err = read(n)
		for try := 1; try < readsMax && errors.Is(err, errDamaged); try++ {
			err = read(n)
		}
		if !errors.Is(err, errDamaged) && (n == number || !errors.Is(err, bucket.ErrNotFound)) {
			return damaged, err
		}
		if n == number {
			damaged = err
		}
	}
	return nil, damaged
}

// entryOrEarlier is like Entry, but an earlier backup's header stands in for a damaged one.
func (c *Chain) entryOrEarlier(ctx context.Context, number int64) (*Entry, error) {
	var e *Entry
	damaged, err := backwards(number, func(n int64) (err error) {
		e, err = c.Entry(ctx, n)
		return err
	})
	if err != nil {
		return nil, err
	}
	e.Number = number
	e.damaged = damaged
	return e, nil
}

// doubt returns an error if a cluster that has owned the directory cannot tell from the newest
// backup whether it still does. e may be nil.
func (e *Entry) doubt(cluster string) error {
	if e == nil || e.damaged == nil || !slices.Contains(e.Owners, cluster) {
		return nil
	}
	return fmt.Errorf("%w; if no other cluster was restored from this one, delete that object", e.damaged)
}

// ReadIntact is like Read, but returns the owner's last intact backup if that number is damaged.
func (c *Chain) ReadIntact(ctx context.Context, number int64) (e *Entry, img *metadata.Image, err error) {
	damaged, err := backwards(number, func(n int64) (err error) {
		e, img, err = c.Read(ctx, n)
		return err
	})
	if err != nil || damaged == nil {
		return e, img, err
	}
	if e.Restoring != 0 { // its image is incomplete, and the backups before it are another owner's
		return nil, nil, fmt.Errorf("%w; delete it to restore the cluster that its writer has replaced", damaged)
	}
	return e, img, nil
}
