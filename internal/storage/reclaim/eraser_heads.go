package reclaim

import (
	"cmp"
	"context"
	"errors"
	"math"
)

// An erasure's search cannot read deleted records, so it has them removed from the first segments
// at once: without EraseDelay, and also on a busy follower.

// Head says what is left of a log's deleted records.
type Head struct {
	Waiting string // why the first segment may still have some; "" if that is over
	Partial bool   // the log starts inside a batch, which stays whole
}

// EraseHeads makes one attempt to remove the deleted records of some logs.
func (e *Eraser) EraseHeads(ctx context.Context, list []Partition) []Head {
	heads := make([]Head, len(list))
	var due []int
	var rolled []Partition
	for i, p := range list {
		rewrite, err := e.prepareHeadNow(p)
		if heads[i] = e.headAfter(p, err); !rewrite || err != nil {
			continue
		}
		due = append(due, i)
		if end, _ := p.IfOpen().HeadEnd(); needsCheckpoint(p, end) {
			rolled = append(rolled, p)
		}
	}
	if len(rolled) > 0 {
		_ = e.checkpointPastRolls(rolled) // it reports its errors, and the logs refuse a rewrite
	}
	for _, i := range due {
		p, err := list[i], ctx.Err()
		below, partial := deletedBelow(p), false
		if err == nil {
			err = e.rewriteHeadWith(p, e.halfPace(ctx, p))
		}
		if err == nil {
			partial, err = p.IfOpen().HeadHas(below, math.MinInt64)
		}
		heads[i] = e.headAfter(p, err)
		heads[i].Partial = partial
	}
	return heads
}

var errKeepsAll = errors.New("the topic has settings that this release does not know; see chronik explain")

// prepareHeadNow is like prepareHead, but fails only for a log that has deleted records.
func (e *Eraser) prepareHeadNow(p Partition) (rewrite bool, _ error) {
	below := deletedBelow(p)
	if below == 0 || p.IfOpen() == nil && !p.MayHaveBelow(below) {
		return false, nil
	}
	l, err := p.Open()
	if err != nil {
		return false, err
	}
	switch has, err := l.HeadHas(below, math.MinInt64); {
	case !has && err == nil:
		return false, nil
	case p.Config().KeepsAll:
		return false, errKeepsAll
	}
	if err := makeSound(p, l); err != nil {
		return false, err
	}
	return e.prepareHead(p, below, false)
}

func (e *Eraser) headAfter(p Partition, err error) Head {
	if err == nil {
		return Head{}
	}
	obstacle, _ := e.obstacleOf(p, err)
	return Head{Waiting: cmp.Or(obstacle, "it is not rewritten yet")}
}
