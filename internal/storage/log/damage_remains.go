package log

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// remainsMax is the size of the largest damaged range that is searched for intact batches.
const remainsMax = 8 << 20

// Remnant is an intact batch in a damaged range. No other batch was in [First, Next), which
// includes the gaps that compaction has left next to it.
type Remnant struct {
	Batch       record.Batch
	First, Next kafka.Offset
	position    int64 // in the range
}

// Remains returns the batches in a damaged range that are intact by their own bytes, ascending. A
// range takes in intact batches if they lie between two damaged ones, or next to a gap. They are a
// last resort for records that no replica has: the index no longer vouches for them.
func (l *Log) Remains(d Damage) ([]Remnant, error) {
	if d.Differs || d.Length <= 0 || d.Length > remainsMax {
		return nil, nil
	}
	b, err := l.readDamaged(d)
	if err != nil {
		return nil, err
	}
	var found []Remnant
	for at := 0; at+record.HeaderSize <= len(b); {
		batch := l.intactAt(b[at:], d)
		if batch != nil {
			found = append(found, Remnant{batch, batch.BaseOffset(), batch.NextOffset(), int64(at)})
		}
		at += max(len(batch), 1)
	}
	found = l.inPlace(found, d)
	next, end := d.First, int64(0)
	for i := range found {
		r := &found[i]
		if r.position == end { // no bytes are in between, so no record was
			r.First = next
		}
		next, end = r.Next, r.position+int64(len(r.Batch))
	}
	if end == d.Length && d.Mendable { // otherwise the file may have lost its end
		found[len(found)-1].Next = d.End
	}
	return found, nil
}

// readDamaged returns the bytes of a range. Those in bad sectors or beyond the end of the file stay
// zero. Any other error, such as too many open files, says nothing about them.
func (l *Log) readDamaged(d Damage) ([]byte, error) {
	file, err := l.o.FS.Open(d.File)
	if notExist(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	b := make([]byte, d.Length)
	for rest, at := b, d.Position; len(rest) > 0; {
		n := min(int64(len(rest)), pageSize-at%pageSize)
		if err := readFull(file, d.File, rest[:n], at); err != nil && corruptionOf(err) == nil {
			return nil, err
		}
		rest, at = rest[n:], at+n
	}
	return b, nil
}

// intactAt returns the batch at the start of b, if it is intact and can belong to the range.
func (l *Log) intactAt(b []byte, d Damage) record.Batch {
	if record.Batch(b).Magic() != 2 {
		return nil
	}
	batch, _, err := record.Next(b)
	if err != nil || batch.BaseOffset() < d.First || batch.LastOffsetDelta() < 0 {
		return nil
	}
	inRange := batch.BaseOffset() < d.End && batch.NextOffset() <= d.End
	if !inRange || !l.mayHaveEpoch(batch, d) || !batch.VerifyCRC() {
		return nil
	}
	return batch
}

// mayHaveEpoch reports whether a batch's leader epoch fits the history, which may lack the epochs
// that began in a range that the log has skipped.
func (l *Log) mayHaveEpoch(b record.Batch, d Damage) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.mu.epochs.at(b.BaseOffset()); b.LeaderEpoch() <= known || d.Mendable {
		return b.LeaderEpoch() == known
	}
	later, ok := l.mu.epochs.after(b.BaseOffset())
	return ok && b.LeaderEpoch() <= later.Epoch
}

// inPlace drops the batches whose base offset or leader epoch may have changed, which the CRC does
// not cover. A batch must continue the previous one, or else fit between its neighbors.
func (l *Log) inPlace(found []Remnant, d Damage) (kept []Remnant) {
	previous := kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: d.First} // where the last kept batch ends
	for i, r := range found {
		b := r.Batch
		following := kafka.EpochOffset{Epoch: l.EpochForOffset(d.End), Offset: d.End}
		if i+1 < len(found) {
			following = kafka.EpochOffset{Epoch: found[i+1].Batch.LeaderEpoch(), Offset: found[i+1].First}
		}
		ascends := b.BaseOffset() >= previous.Offset && previous.Epoch <= b.LeaderEpoch() &&
			b.LeaderEpoch() <= following.Epoch
		fits := b.BaseOffset() == previous.Offset || b.NextOffset() <= following.Offset
		if ascends && fits {
			kept, previous = append(kept, r), kafka.EpochOffset{Epoch: b.LeaderEpoch(), Offset: b.NextOffset()}
		}
	}
	return kept
}
