package replica

import (
	"errors"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// On a topic with chronik.dedup.header, a client's batch takes three steps, all under one slot:
//
//  1. Its sequence numbers must be its producer's next ones, or those of a retry. librdkafka takes
//     the success of a batch as that of all earlier ones, so not even a batch of duplicates may be
//     acknowledged ahead of its turn.
//  2. The window says which records are duplicates.
//  3. The rest is appended, and enters the window. If nothing remains, the request waits for the
//     log's present end, because the originals may not be committed yet.
//
// The first step also applies after the setting is removed, since producers may still be ahead.

// uniqueAppend is the append of a client's batch to a topic that has or has had deduplication.
type uniqueAppend struct {
	p       *Partition
	config  *config.Topic
	ids     *dedup.Batch // nil if all records are stored
	dropped dedup.Dropped

	// These are set by write.
	d      *deduplication
	log    store.Reader
	batch  record.Batch
	epoch  kafka.LeaderEpoch
	window *dedup.Window // nil if the batch has no IDs
}

// appendUnique is Append for a client's batch to such a topic.
func (p *Partition) appendUnique(r AppendRequest, c *config.Topic) (Appended, error) {
	u := &uniqueAppend{p: p, config: c}
	if c.Deduplicates() && !r.Verbatim {
		u.ids = dedup.NewBatch(c.Dedup.Header)
		defer u.ids.Release()
		if r.Inspector == nil {
			r.Inspector = u.ids
		}
	}
	r.unique = u
	a, err := p.append(r)
	if err == nil {
		a.Dropped = u.dropped
	}
	return a, err
}

// check reads the IDs of a valid batch, and refuses records that need a key. u may be nil.
func (u *uniqueAppend) check(b record.Batch) error {
	if u == nil || u.ids == nil {
		return nil
	}
	if err := u.ids.Complete(u.p.node.codecs, b); err != nil {
		return err
	}
	keyless := u.ids.CheckKeys()
	if keyless == nil {
		return nil
	}
	if t := u.p.node.metadata.Image().TopicByID(u.p.id.Topic); t != nil && t.Partitions.Len() == 1 {
		return nil
	}
	return keyless
}

// write is Partition.write for such a topic. In its result, Duplicate means that nothing was
// appended.
func (u *uniqueAppend) write(r AppendRequest, b record.Batch, epoch kafka.LeaderEpoch) (_ store.Result, err error) {
	p := u.p
	u.d, u.batch, u.epoch, u.window = p.deduplication(), b, epoch, nil
	hasIDs := u.ids != nil && u.ids.HasIDs()
	if hasIDs {
		p.AwaitWindow()
	}
	if u.log, err = p.disk.Log(); err != nil {
		return store.Result{}, err
	}
	u.d.slot.Take()
	defer u.d.slot.Free()
	if !u.d.enter(epoch) {
		return store.Result{}, log.ErrNotAtEnd
	}
	if hasIDs {
		u.window = u.d.windowFor(u.config, u.log)
	}
	o, repeated, err := u.checkTurn(&r)
	if err == nil && !repeated {
		o, repeated, err = u.store(&r)
	}
	if err != nil {
		return store.Result{}, err
	}
	stored := !repeated && !o.Dropped.All()
	if !stored && b.HasProducerID() {
		p.disk.NoteRetry(b.ProducerID())
	}
	u.dropped = o.Dropped
	return store.Result{BaseOffset: o.Base, LastOffset: o.End - 1, LogAppendTime: o.AppendTime, Duplicate: !stored}, nil
}

// store appends the records that are no duplicates.
func (u *uniqueAppend) store(r *AppendRequest) (o dedup.Outcome, repeated bool, err error) {
	if o.Dropped, err = u.judge(r.Acks); err != nil {
		return o, false, err
	}
	if !o.Dropped.All() {
		o, repeated, err = u.appendRest(r, o.Dropped)
	} else if u.batch.HasProducerID() {
		err = u.log.CheckAhead(u.batch)
	}
	if err != nil || repeated {
		return o, repeated, err
	}
	if o.Dropped.All() {
		o.Base, o.End, o.AppendTime = kafka.NoOffset, u.p.disk.LogEnd(), record.NoTimestamp
	}
	u.d.note(u.batch, o)
	return o, false, nil
}

// judge returns the batch's duplicates, or a retriable error if the fate of an original is open.
func (u *uniqueAppend) judge(acks Acks) (dedup.Dropped, error) {
	for u.window != nil {
		dropped, undecided := u.window.Judge(u.batch, u.ids, u.removed())
		switch {
		case undecided == nil && dropped.All() && u.outlastsOriginals():
			return dedup.Dropped{}, nil
		case undecided == nil, acks == AcksNone: // without acks, the producer would not try again
			return dropped, nil
		case u.log.InTransaction(undecided.Producer), u.p.disk.LogEnd() != u.window.End():
			return dedup.Dropped{}, kafka.ErrNotEnoughReplicas.With("%s-%d: %v; send the batch again once "+
				"that has ended (chronik.dedup.header)", u.p.topic, u.p.id.Partition, undecided)
		}
		u.window.Abort(undecided.Producer) // no marker will come, as at the end of a fork's records
	}
	return dedup.Dropped{}, nil
}

func (u *uniqueAppend) removed() dedup.Removed {
	return dedup.Removed{Below: u.p.LogStart(), Erased: u.p.Erased()}
}

// outlastsOriginals reports whether a batch of duplicates would survive a power loss that may take
// their originals. With sync=background, only a transaction's batches are fsynced at once, together
// with all earlier ones.
func (u *uniqueAppend) outlastsOriginals() bool {
	return u.config.Sync == config.SyncBackground && u.batch.Transactional() && !u.window.PrecedeTransaction(u.ids)
}

func (u *uniqueAppend) appendRest(r *AppendRequest, dropped dedup.Dropped) (_ dedup.Outcome, repeated bool, _ error) {
	p, b, skip := u.p, u.batch, int32(0)
	if dropped.Count > 0 {
		// Leading duplicates need no offsets, as long as the client's base offset is not negative.
		skip = int32(min(kafka.Offset(dropped.Leading()), p.disk.LogEnd()))
		short, err := p.node.codecs.Shorten(b, skip, dropped.Has)
		if err == nil && len(short) > int(u.config.SegmentBytes) {
			err = errors.New("compressed again, the batch is larger than segment.bytes")
		}
		if err == nil {
			b = short
		} else {
			p.node.log.Warn("cannot remove duplicates from a batch; storing all of it",
				"topic", p.topic, "partition", p.id.Partition, "error", err)
			dropped, skip = dedup.Dropped{}, 0
		}
	}
	res, err := p.writeAs(record.FromClientAhead, r, b, u.epoch)
	if err != nil {
		return dedup.Outcome{}, false, err
	}
	o := dedup.Outcome{Base: res.BaseOffset - kafka.Offset(skip), End: res.EndOffset(),
		AppendTime: res.LogAppendTime, Dropped: dropped}
	if u.window != nil && !res.Duplicate && u.window.End() == res.BaseOffset { // otherwise it reads the log
		u.window.Add(b, u.ids, dropped, o.Base)
	}
	return o, res.Duplicate, nil
}
