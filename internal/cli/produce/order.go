package produce

import (
	"bytes"
	"strconv"

	"chronik/internal/base/record/recordjson"
)

// searchLines holds the lines of a search, which has the newest record first, until they end.
type searchLines struct {
	records []jsonRecord
	origins []recordjson.Origin
}

func (s *searchLines) add(r jsonRecord, input *recordjson.Input) {
	s.records = append(s.records, r)
	s.origins = append(s.origins, input.Origin())
}

// flush sends the lines, the oldest first.
func (s *searchLines) flush(send func(jsonRecord) error) error {
	if len(s.records) == 0 {
		return nil
	}
	held := *s
	*s = searchLines{}
	for _, i := range recordjson.OldestFirst(held.origins) {
		if err := send(held.records[i]); err != nil {
			return err
		}
	}
	return nil
}

// exportOrder detects input that has a partition's newest record first, but not the mark of a
// search.
type exportOrder struct {
	topic    []byte
	offsets  map[int32]int64 // the previous offset in each partition of topic
	reversed bool
}

func (o *exportOrder) add(input *recordjson.Input, partition int32) {
	if input.Offset == nil || input.NewestFirst {
		return
	}
	offset, err := strconv.ParseInt(string(input.Offset), 10, 64)
	if err != nil {
		return // the field is not produced, so it may hold anything
	}
	if o.offsets == nil || !bytes.Equal(o.topic, input.Topic) {
		o.topic = input.Topic
		o.offsets = map[int32]int64{}
	}
	previous, seen := o.offsets[partition]
	o.reversed = o.reversed || seen && offset < previous
	o.offsets[partition] = offset
}
