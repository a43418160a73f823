package erased

import (
	"fmt"

	"chronik/internal/base/record"
)

// Touches reports whether a listed offset lies in a batch, of which it reads only the header. The
// record may be gone already. Transaction markers are never erased.
func (l List) Touches(b record.Batch) bool {
	return !l.Empty() && !b.Control() && !l.visitEpoch(b.LeaderEpoch(), b.BaseOffset(), b.NextOffset(), stop)
}

// Holds reports whether a batch still has a listed record.
func (l List) Holds(f *record.Filter, b record.Batch) (holds bool, err error) {
	if b.Count() == 0 || !l.Touches(b) {
		return false, nil
	}
	err = f.Each(b, func(e *record.Entry) bool {
		holds = l.Has(b.LeaderEpoch(), e.Offset)
		return !holds
	})
	return holds, err
}

// Filter appends a batch to dst without its listed records, and returns their number. The header
// always stays, so offsets, sequence numbers and transactions are as before. A batch without such
// records is appended unchanged.
func (l List) Filter(f *record.Filter, dst []byte, b record.Batch) (out []byte, dropped int, err error) {
	if b.Count() == 0 || !l.Touches(b) {
		return append(dst, b...), 0, nil
	}
	if !b.VerifyCRC() { // a new checksum would hide the damage
		return dst, 0, fmt.Errorf("the batch at offset %d is damaged: checksum mismatch", b.BaseOffset())
	}
	keep := record.Keep{
		Record:  func(e *record.Entry) bool { return !l.Has(b.LeaderEpoch(), e.Offset) },
		Empty:   true,
		Horizon: record.NoTimestamp,
	}
	out, applied, err := f.Apply(dst, b, &keep)
	return out, applied.Dropped, err
}
