package format

import (
	"encoding/binary"
	"errors"
	"fmt"

	"chronik/internal/base/cursor"
	"chronik/internal/storage/log"
)

func appendEpochs(b []byte, list Epochs) []byte {
	for _, e := range list {
		b = binary.BigEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(e.Offset))
	}
	return b
}

func (s *Segment) decodeEpochs(b []byte) error {
	if len(b)%epochSize != 0 {
		return errors.New("the section of the leader epochs has a wrong size")
	}
	s.Epochs = make(Epochs, 0, len(b)/epochSize)
	for c := cursor.BigEndian(b); c.Len() > 0; {
		s.Epochs = append(s.Epochs, c.EpochOffset())
	}
	if !s.Epochs.ascend() {
		return errors.New("the leader epochs are not ascending")
	}
	return nil
}

func (s *Segment) decodeAborted(b []byte) error {
	var ok bool
	if s.Aborted, ok = log.ReadAborted(b); !ok {
		return errors.New("the section of the aborted transactions has a wrong size")
	}
	return nil
}

// The index has one entry for every IndexStep bytes of batches, which describes the batches that
// begin there. The index's size thus depends only on the size of the batches. That matters because
// an upload must declare the object's size before the batches are read.
func indexEntries(bytes int64) int64 { return (bytes + IndexStep - 1) / IndexStep }

func appendIndex(b []byte, steps []Interval) []byte {
	for _, x := range steps {
		b = binary.BigEndian.AppendUint64(b, uint64(x.Offset))
		b = binary.BigEndian.AppendUint64(b, uint64(x.MaxTimestamp))
		b = binary.BigEndian.AppendUint64(b, uint64(x.Length))
		b = binary.BigEndian.AppendUint32(b, x.CRC)
		b = append(b, 0, 0, 0, 0)
	}
	return b
}

func (s *Segment) decodeIndex(b []byte) error {
	if int64(len(b)) != indexSize*indexEntries(s.Bytes) {
		return errors.New("the index has a wrong size")
	}
	var position int64
	for c := cursor.BigEndian(b); c.Len() > 0; {
		x := Interval{Offset: c.Offset(), MaxTimestamp: c.Int64(), Position: position, Length: c.Int64(), CRC: c.Uint32()}
		c.Skip(4)
		if x.Length == 0 { // a batch of an earlier step is so large that none begins in this step
			continue
		}
		if n := len(s.Intervals); x.Length < 0 || x.Length > s.Bytes-position || x.Offset >= s.End || n > 0 && x.Offset <= s.Intervals[n-1].Offset {
			return fmt.Errorf("invalid index entry for position %d", position)
		}
		s.Intervals = append(s.Intervals, x)
		position += x.Length
	}
	if position != s.Bytes {
		return fmt.Errorf("the index ends at position %d, the record batches at %d", position, s.Bytes)
	}
	return nil
}
