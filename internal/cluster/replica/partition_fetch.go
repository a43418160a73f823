package replica

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// Fetch reads as the leader or, if the request allows it, as a follower. It does not wait. The
// caller releases the result's Records. Between the high watermark and the log end the result is
// empty.
//
// Errors are NOT_LEADER_OR_FOLLOWER, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, KAFKA_STORAGE_ERROR
// and OFFSET_OUT_OF_RANGE. OFFSET_NOT_AVAILABLE means that another replica may have the offset: it
// is above a follower's log end (KIP-392), or this node does not know yet that it is in the bucket.
func (p *Partition) Fetch(r FetchRequest) (FetchResult, error) {
	res, err := p.fetchStored(r)
	if !r.SkipEmpty || err != nil {
		return res, err
	}
	e := emptiness{r.From, p.Erased()}
	beginsErased := res.Records.Len() > 0 && e.erased.Overlaps(r.From, r.From+1)
	if res.MayHaveEmpty || beginsErased {
		return p.skipEmpty(r, res, e)
	}
	return res, nil
}

// fetchStored is like Fetch, but ignores r.SkipEmpty.
func (p *Partition) fetchStored(r FetchRequest) (FetchResult, error) {
	for {
		res, err := p.fetch(r)
		if errors.Is(err, kafka.ErrOffsetOutOfRange) && r.From >= p.LogStart() && r.From < p.disk.LogStart() {
			continue // the files were deleted meanwhile: the records are in the bucket
		}
		if err != nil || r.Isolation == ReadToEnd {
			return res, err
		}
		if err := p.hideErased(&res); err != nil {
			res.Records.Release()
			return FetchResult{}, err
		}
		return res, nil
	}
}

func (p *Partition) fetch(r FetchRequest) (FetchResult, error) {
	s, led, err := p.readable(r)
	if err != nil {
		return FetchResult{}, err
	}
	res := FetchResult{Snapshot: s, Next: r.From}
	if r.LastFetchedEpoch != kafka.NoLeaderEpoch {
		if res.Diverging, err = p.diverging(r, s); err != nil || res.Diverging != nil {
			return res, err
		}
	}
	if r.From > s.LogEnd && !led {
		return FetchResult{}, kafka.ErrOffsetNotAvailable.With("replica of %s-%d on follower %d ends at offset %d, requested %d",
			p.topic, p.id.Partition, p.node.broker, s.LogEnd, r.From)
	}
	if r.From < s.LogStart || r.From > s.LogEnd {
		return FetchResult{}, kafka.ErrOffsetOutOfRange.With("%s-%d has offsets %d to %d, requested %d",
			p.topic, p.id.Partition, s.LogStart, s.LogEnd, r.From)
	}
	limit := s.HighWatermark
	switch r.Isolation {
	case ReadCommitted:
		limit = s.LastStable
	case ReadToEnd:
		return p.fetchCopy(r, res)
	}
	if r.From >= limit || r.MaxBytes <= 0 && !r.MinOneBatch {
		res.Full = r.From < limit
		return res, nil
	}
	if r.From < s.LocalStart {
		return p.fetchRemote(r, res, limit)
	}
	local, err := p.fetchSlice(r, res, limit)
	if store.Inaccessible(err) { // with this code, the consumer looks for the next leader
		p.ScrubIfCorrupt(err)
		return FetchResult{}, kafka.ErrKafkaStorageError.With("%v", err)
	}
	if errors.Is(err, kafka.ErrCorruptMessage) { // the bucket may have an intact copy
		if remote, failed := p.fetchRemote(r, res, limit); failed == nil {
			return remote, nil
		}
	}
	return local, err
}

// fetchSlice reads below the high watermark. It repeats the read if segments were replaced between
// reading the records and listing their aborted transactions. Compaction and retention remove an
// abort marker together with its records, so a list from another moment could make a consumer skip
// too much or too little.
func (p *Partition) fetchSlice(r FetchRequest, res FetchResult, limit kafka.Offset) (FetchResult, error) {
	l, err := p.disk.Log()
	if err != nil {
		return FetchResult{}, err
	}
	for {
		slice, err := p.disk.Read(r.From, r.MaxBytes, limit, r.MinOneBatch)
		if err != nil {
			p.ScrubIfCorrupt(err)
			return FetchResult{}, err
		}
		p.assertRead(r.From, slice.Next, limit)
		res.Records, res.Next = Records{slice: slice}, slice.Next
		res.MayHaveEmpty = slice.Empties
		if slice.Length > 0 && slice.Next < limit && !r.probe {
			res.Behind = slice.Behind()
		}
		if slice.Crowded() {
			if err := res.Records.copy(); err != nil {
				return FetchResult{}, err
			}
		}
		res.Full, res.More = slice.Full, !slice.Full && slice.Length > 0 && slice.Next < limit
		if r.Isolation != ReadCommitted || slice.Length == 0 || r.probe {
			return res, nil
		}
		res.Aborted, err = l.AbortedTransactions(r.From, slice.Next)
		slices.SortFunc(res.Aborted, func(a, b log.AbortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
		same := l.Swaps() == slice.Swaps
		if err == nil && same {
			return res, nil
		}
		res.Records.Release()
		if same {
			return FetchResult{}, err
		}
	}
}

// readable returns the offsets that the request may see: those of a leader or of a follower.
func (p *Partition) readable(r FetchRequest) (s Snapshot, led bool, err error) {
	p.mu.Lock()
	follows := p.mu.role == roleFollowing && r.AnyReplica && !p.leftBehindLocked(r)
	if !follows {
		if err = p.checkLeaderLocked(r.LeaderEpoch); err == nil && r.Isolation != ReadToEnd && !p.mayReadLocked() {
			err = p.leaseError()
		}
	} else {
		err = p.checkEpochLocked(r.LeaderEpoch)
	}
	if err == nil {
		s, err = p.offsetsLocked(), p.checkLoadedLocked()
	}
	p.mu.Unlock()
	if err == nil {
		s.LastStable = p.lastStable(s.HighWatermark)
	}
	return s, !follows, err
}

// leftBehindLocked reports whether this follower may get no more records for a long time. A
// consumer that reads from it would see an idle partition, and never return to the leader.
func (p *Partition) leftBehindLocked(r FetchRequest) bool {
	outside := !p.mu.progress.inISR(p.node.broker)
	return p.node.stale() || (outside && (r.InSync || p.node.demoted() || p.failing.Load()))
}

// fetchCopy copies the records, because those above the high watermark may be truncated while a
// reader uses them.
func (p *Partition) fetchCopy(r FetchRequest, res FetchResult) (FetchResult, error) {
	if r.From >= res.LogEnd {
		return res, nil
	}
	l, err := p.disk.Log()
	if err != nil {
		return FetchResult{}, err
	}
	buf, next, err := l.ReadCopy(nil, r.From, r.MaxBytes, res.LogEnd, r.MinOneBatch)
	if err != nil {
		p.ScrubIfCorrupt(err)
		return FetchResult{}, err
	}
	res.Records, res.Next = CopiedRecords(buf), next
	return res, nil
}

// diverging returns where the client's log and this one diverge, or nil if this log has the record
// before r.From (KIP-320, KIP-595). Below the start of the local files, where the check would have
// to wait for a download, records are committed and cannot diverge.
func (p *Partition) diverging(r FetchRequest, s Snapshot) (*kafka.EpochOffset, error) {
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	if p.remoteEpoch(l, s, r.LastFetchedEpoch) {
		return nil, nil
	}
	end := endOffsetForEpoch(l, s, r.LastFetchedEpoch)
	if end.Offset == kafka.NoOffset || end.Epoch == kafka.NoLeaderEpoch {
		return nil, kafka.ErrOffsetOutOfRange.With("%s-%d has no leader epoch %d", p.topic, p.id.Partition, r.LastFetchedEpoch)
	}
	if r.From < s.LogStart {
		return nil, kafka.ErrOffsetOutOfRange
	}
	if end.Epoch < r.LastFetchedEpoch || end.Offset < r.From {
		return &end, nil
	}
	return nil, nil
}

// FetchResult is the result of a fetch.
type FetchResult struct {
	Snapshot
	Records   Records
	Full      bool                     // the read stopped at MaxBytes, although more records are readable
	More      bool                     // the next fetch will return more records, from another segment
	Behind    int64                    // bytes of the local log after Records; 0 if no more are readable, or Records are from the bucket
	Next      kafka.Offset             // the offset to continue from; it passes over records that compaction removed
	Aborted   []log.AbortedTransaction // with ReadCommitted: transactions overlapping Records, by first offset
	Pending   bool                     // the records are being downloaded from the bucket
	Diverging *kafka.EpochOffset       // if set, the client must truncate its log here, and there are no Records

	// Sections are the parts of Records that a fetch with SkipEmpty returns; nil for all of it.
	Sections     []Section
	MayHaveEmpty bool // Records may have batches without records; never set with ReadToEnd
	OnlyEmpty    bool // with SkipEmpty: Records is one empty batch, and nothing follows it yet
}

// Records are whole record batches: a range of a file, which is kept until Release, or a copy. The
// first batch may start below the requested offset.
type Records struct {
	slice  log.Slice
	file   io.Closer // closed by Release if the data is neither in a segment nor a copy; otherwise nil
	copied []byte
}

// Len returns the size in bytes.
func (r *Records) Len() int { return int(r.slice.Length) + len(r.copied) }

// File returns the range of the file; length is 0 for a copy.
func (r *Records) File() (file vfs.File, position, length int64) {
	return r.slice.File, r.slice.Position, r.slice.Length
}

// Section returns a range of the bytes. It is valid until r is released, and needs no release.
func (r *Records) Section(position, length int) Records {
	if r.slice.Length == 0 {
		return CopiedRecords(r.copied[position:][:length])
	}
	return FileRecords(r.slice.File, r.slice.Position+int64(position), int64(length), nil)
}

// AppendTo reads the records and appends them to dst.
func (r *Records) AppendTo(dst []byte) ([]byte, error) {
	dst = append(dst, r.copied...)
	if r.slice.Length == 0 {
		return dst, nil
	}
	n := len(dst)
	dst = slices.Grow(dst, int(r.slice.Length))[:n+int(r.slice.Length)]
	if got, err := r.slice.File.ReadAt(dst[n:], r.slice.Position); got < len(dst)-n {
		if err == nil || err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return dst[:n], err
	}
	return dst, nil
}

// copy reads the records into memory and releases the file.
func (r *Records) copy() error {
	b, err := r.AppendTo(make([]byte, 0, r.slice.Length))
	r.Release()
	r.copied = b
	return err
}

// Release releases the file. It may be called again.
func (r *Records) Release() {
	if r.slice.Length > 0 {
		r.slice.Release()
	}
	if r.file != nil {
		_ = r.file.Close() // a failed close loses nothing: the file is only read
	}
	*r = Records{}
}

// FileRecords returns records in a file other than a segment. Release closes closer.
func FileRecords(file vfs.File, position, length int64, closer io.Closer) Records {
	return Records{slice: log.Slice{File: file, Position: position, Length: length}, file: closer}
}

// HeldRecords wraps records in memory that belongs to closer. Release closes closer.
func HeldRecords(b []byte, closer io.Closer) Records { return Records{copied: b, file: closer} }

// Bytes returns records that are in memory; nil for a range of a file. They are valid until
// Release.
func (r *Records) Bytes() []byte { return r.copied }

// CopiedRecords returns records in memory. It takes ownership of b.
func CopiedRecords(b []byte) Records { return Records{copied: b} }

// ReadReplica is a replica that a consumer may read from instead of the leader (KIP-392).
type ReadReplica struct {
	Broker kafka.BrokerID
	LogEnd kafka.Offset // the replica's durable end, as far as the leader knows
}

// ReadReplicas appends the other in-sync replicas that have the offset. It appends none if this
// node does not lead. A replica that is not in sync is left out, because its consumers would lag,
// too.
func (p *Partition) ReadReplicas(dst []ReadReplica, from kafka.Offset) []ReadReplica {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.mu.role.leads() || from < p.LogStart() || p.node.stale() { // stale followers send consumers back
		return dst
	}
	for _, id := range p.mu.progress.committed {
		end, s := p.mu.progress.endOf(id), p.sessionLocked(id)
		if id != p.node.broker && end >= from && (s == nil || from >= logStart(p.tier.Load(), s.logStart)) {
			dst = append(dst, ReadReplica{id, end})
		}
	}
	return dst
}

// Committed is a part of a partition's log that is committed and whose transactions are decided.
type Committed struct {
	Batches []byte       // whole record batches; the first may start below the requested offset
	Next    kafka.Offset // the offset at which to continue reading

	from    kafka.Offset
	aborted []log.AbortedTransaction
	codecs  *record.Codecs
}

// remotePoll is the interval at which a read that waits for a download from the bucket checks
// again. A failed download sends no signal.
const remotePoll = time.Second

// ReadCommitted returns record batches from an offset on, below the last stable offset. It reads
// this node's files or the bucket, on any replica. It returns at most maxBytes, but at least one
// batch.
//
// It waits for downloads, but not for new records: at the end it returns no batches, with Next
// equal to from. Use Watch to wait for more. The errors are those of Fetch, including
// OFFSET_OUT_OF_RANGE below LogStart.
func (p *Partition) ReadCommitted(ctx context.Context, from kafka.Offset, maxBytes int) (Committed, error) {
	wake := make(chan struct{}, 1)
	for {
		res, err := p.Fetch(FetchRequest{From: from, MaxBytes: maxBytes, MinOneBatch: true, Isolation: ReadCommitted,
			LeaderEpoch: kafka.NoLeaderEpoch, LastFetchedEpoch: kafka.NoLeaderEpoch, AnyReplica: true, Wake: wake})
		if err != nil {
			return Committed{}, err
		}
		if !res.Pending {
			defer res.Records.Release()
			b, err := res.Records.AppendTo(nil)
			return Committed{Batches: b, Next: res.Next, from: from, aborted: res.Aborted, codecs: p.node.codecs}, err
		}
		if !pace.SleepOrWake(ctx, p.node.clock, remotePoll, wake) {
			return Committed{}, ctx.Err()
		}
	}
}
