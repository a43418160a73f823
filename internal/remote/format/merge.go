package format

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// ErrInherited means that an object has records which its partition got from another topic.
var ErrInherited = errors.New("the object has the records of another partition")

// NewMerger returns the writer of one object with all that consecutive objects of a partition
// contain. There must be at least one; open returns the content under a key.
func NewMerger(id kafka.TopicPartition, objects []Object, open func(key string) io.ReaderAt) (*Writer, error) {
	var source joined
	whole := Range{Partition: id, Start: objects[0].Start, End: objects[0].Start}
	for _, o := range objects {
		content := open(o.Key)
		s, err := Open(content, o.Size)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", o.Key, err)
		}
		if s.Partition != id {
			return nil, fmt.Errorf("%s: %w", o.Key, ErrInherited)
		}
		if s.Start != whole.End || s.End != o.End {
			return nil, fmt.Errorf("%s does not have exactly the offsets %d to %d of %s", o.Key, whole.End, o.End, id)
		}
		source.parts = append(source.parts, joinedPart{s, o.Key, content})
		source.aborted = append(source.aborted, s.Aborted...)
		source.Epochs = append(source.Epochs, s.Epochs...)
		whole.End = s.End
		whole.Bytes += s.Bytes
	}
	// A transaction or a leader epoch is listed by each object that has records of it.
	slices.SortFunc(source.aborted, func(a, b log.AbortedTransaction) int { return cmp.Compare(a.LastOffset, b.LastOffset) })
	source.aborted = slices.Compact(source.aborted)
	source.Epochs = slices.CompactFunc(source.Epochs, func(a, b kafka.EpochOffset) bool { return a.Epoch == b.Epoch })

	last := source.parts[len(objects)-1]
	producers, err := last.ReadProducers(last.content)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", last.key, err)
	}
	whole.Producers = producers
	return NewWriter(&source, whole)
}

// joined is the Source for a Writer that reads consecutive objects from their start to their end.
type joined struct {
	parts   []joinedPart
	aborted []log.AbortedTransaction
	Epochs
}

type joinedPart struct {
	*Segment
	key     string
	content io.ReaderAt
}

func (j *joined) ReadCopy(dst []byte, from kafka.Offset, maxBytes int, _ kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	p := j.parts[sort.Search(len(j.parts), func(i int) bool { return j.parts[i].End > from })]
	batches, next, err := p.Read(p.content, from, int64(maxBytes))
	if err != nil {
		return nil, 0, fmt.Errorf("read %s: %w", p.key, err)
	}
	return append(dst, batches...), next, nil
}

func (j *joined) AbortedTransactions(_, _ kafka.Offset) ([]log.AbortedTransaction, error) {
	return j.aborted, nil
}
