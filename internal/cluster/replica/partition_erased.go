package replica

import (
	"cmp"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// A copy can have erased records although no receipt waits for it: a standby's log, a disk that has
// returned, or an object that the lost primary had yet to replace. So a fetch leaves them out. A
// promotion then need not wait for any rewrite, which a broken disk might never finish.
//
// The exception are the pending erasures that this cluster has started. A key's last tombstone has
// to be served as long as a replica may have the value before it.

// hideErased takes erased records out of the result of a fetch. It copies the records only if they
// have any.
func (p *Partition) hideErased(res *FetchResult) error {
	if res.Records.Len() < record.HeaderSize {
		return nil
	}
	img := p.node.metadata.Image()
	list := img.Erased(p.id)
	if list.Empty() {
		return nil
	}
	filter := record.Filter{Codecs: p.node.codecs}
	if holds, err := res.holds(list, &filter); !holds || err != nil {
		return err
	}
	stored, err := res.Records.read(0, res.Records.Len())
	if err != nil {
		return err
	}
	own, copied := pendingOffsets(img, p.id)
	rest := make([]byte, 0, len(stored))
	for b, err := range record.Batches(stored) {
		switch {
		case err != nil:
		case !list.Touches(b):
			rest = append(rest, b...)
		case !b.VerifyCRC(): // a new checksum would hide the damage
			err = kafka.ErrCorruptMessage.With("the batch at offset %d is damaged", b.BaseOffset())
		default:
			keep := record.Keep{Empty: true, Horizon: record.NoTimestamp, Record: func(e *record.Entry) bool {
				epoch := b.LeaderEpoch()
				served := own.Has(epoch, e.Offset) && !copied.Has(epoch, e.Offset)
				return served || !list.Has(epoch, e.Offset)
			}}
			rest, _, err = filter.Apply(rest, b, &keep)
		}
		if err != nil {
			return err
		}
	}
	res.Records.Release()
	res.Records, res.MayHaveEmpty = CopiedRecords(rest), true
	return nil
}

// pendingOffsets returns the offsets of the pending erasures that this cluster has started, and of
// those that it has copied. An offset is in both if a second search has found its row in a table.
func pendingOffsets(img *metadata.Image, id kafka.TopicPartition) (own, copied erased.List) {
	for e := range img.PendingErasures() {
		if e.State[metadata.CopiedErasure] == "" {
			own = own.With(e.Offsets(id))
		} else {
			copied = copied.With(e.Offsets(id))
		}
	}
	return own, copied
}

// holds reports whether the records have a listed one. Mostly it reads only their first header.
func (res *FetchResult) holds(list erased.List, filter *record.Filter) (holds bool, _ error) {
	first, err := res.Records.read(0, record.HeaderSize) // it may begin below the requested offset
	if err != nil || !list.Overlaps(first.BaseOffset(), res.Next) {
		return false, err
	}
	walked := res.Records.eachHeader(func(head record.Batch, position int) bool {
		if head.Count() == 0 || !list.Touches(head) {
			return true
		}
		var b record.Batch
		if b, err = res.Records.read(position, head.Size()); err != nil {
			return false
		}
		if holds, err = list.Holds(filter, b); err != nil {
			err = kafka.ErrCorruptMessage.With("the batch at offset %d is damaged: %v", b.BaseOffset(), err)
		}
		return !holds && err == nil
	})
	return holds, cmp.Or(walked, err)
}

// read returns a copy of a range of the bytes.
func (r *Records) read(position, length int) (record.Batch, error) {
	part := r.Section(position, length)
	b, err := part.AppendTo(nil)
	if err != nil {
		return nil, kafka.ErrKafkaStorageError.With("read records: %v", err)
	}
	return b, nil
}
