package verify

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
)

// Check reads the topic of a history and compares it. It gives up if it reads nothing for the given
// time. With an error the report is incomplete.
func Check(ctx context.Context, open func(...kgo.Opt) (*kgo.Client, error), h *History, patience time.Duration) (*Report, error) {
	r := &Report{Topic: h.Topic, Partitions: len(h.Start)}
	tallies := make([]*tally, len(h.Start))
	for p := range tallies {
		tallies[p] = newTally(r, h, int32(p))
		r.Acknowledged += tallies[p].acked
	}
	if err := read(ctx, open, h, patience, tallies); err != nil {
		return r, err
	}
	for _, t := range tallies {
		t.finish()
	}
	r.Complete = true
	return r, nil
}

// tally compares the records of a partition, in the order of their offsets, with the history.
type tally struct {
	*Report
	history   *History
	partition int32
	acked     int64
	seen      []bool // indexed by record number
	highest   int64  // the highest record number seen
}

func newTally(r *Report, h *History, partition int32) *tally {
	t := &tally{Report: r, history: h, partition: partition, highest: -1, seen: make([]bool, len(h.acks[partition]))}
	for _, a := range h.acks[partition] {
		if a != 0 {
			t.acked++
		}
	}
	return t
}

func (t *tally) add(offset int64, key, value []byte) {
	h := t.history
	if !h.ours(key) {
		if !h.Shared {
			t.Changed++
			t.problem("partition %d, offset %d: unknown record %.60q", t.partition, offset, value)
		}
		return
	}
	number, ok := h.number(t.partition, key, value)
	if !ok {
		t.Changed++
		t.problem("partition %d, offset %d: changed record with key %q: %.60q", t.partition, offset, key, value)
		return
	}
	for int64(len(t.seen)) <= number { // a record may be stored without having been acknowledged
		t.seen = append(t.seen, false)
	}
	switch {
	case t.seen[number]:
		t.Duplicated++
		t.problem("partition %d, offset %d: record %d is stored more than once", t.partition, offset, number)
		return
	case number < t.highest:
		t.OutOfOrder++
		t.problem("partition %d, offset %d: record %d follows record %d", t.partition, offset, number, t.highest)
	}
	t.seen[number], t.highest = true, max(t.highest, number)
	if number >= int64(len(h.acks[t.partition])) || h.acks[t.partition][number] == 0 {
		t.Unacknowledged++
		return
	}
	if at := h.acks[t.partition][number] - acked; at >= 0 && at != offset {
		t.Moved++
		t.problem("partition %d, offset %d: record %d was acknowledged at offset %d", t.partition, offset, number, at)
	}
}

// finish counts the acknowledged records that were not found.
func (t *tally) finish() {
	for number, a := range t.history.acks[t.partition] {
		if a != 0 && !t.seen[number] {
			t.Lost++
			t.problem("partition %d: record %d, acknowledged at offset %d, is lost", t.partition, number, a-acked)
		}
	}
}

// read passes all records from the history's start to the end offsets to the tallies.
func read(ctx context.Context, open func(...kgo.Opt) (*kgo.Client, error), h *History, patience time.Duration, tallies []*tally) error {
	client, err := open(kgo.AlwaysRetryEOF())
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	ends, err := endOffsets(ctx, admin, h.Topic, patience, h)
	if err != nil {
		return err
	}
	starts, err := admin.ListStartOffsets(ctx, h.Topic)
	if err != nil {
		return fmt.Errorf("start offsets of %s: %w", h.Topic, err)
	}
	next, from := make([]int64, len(h.Start)), map[int32]kgo.Offset{}
	for p := range h.Start {
		start, _ := starts.Lookup(h.Topic, int32(p)) // after an error, reading shows whether records exist
		next[p] = max(h.Start[p], start.Offset)
		if next[p] < ends[p] {
			from[int32(p)] = kgo.NewOffset().At(next[p])
		}
	}
	reader, err := open(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{h.Topic: from}), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.KeepControlRecords(), kgo.AlwaysRetryEOF()) // a control record may be the last one
	if err != nil {
		return err
	}
	defer reader.Close()
	for {
		unread := 0
		for unread < len(next) && next[unread] >= ends[unread] {
			unread++
		}
		if unread == len(next) {
			return nil
		}
		poll, cancel := context.WithTimeout(ctx, patience)
		fetches := reader.PollFetches(poll)
		cancel()
		for _, e := range fetches.Errors() {
			p := int(e.Partition)
			if p < 0 { // the error concerns the client, not a partition
				p = unread
			}
			return fmt.Errorf("partition %d of %s is readable only up to offset %d of %d: %w", p, h.Topic, next[p], ends[p], e.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			p := r.Partition
			if r.Offset >= ends[p] {
				return
			}
			next[p] = r.Offset + 1
			if !r.Attrs.IsControl() {
				tallies[p].add(r.Offset, r.Key, r.Value)
			}
		})
	}
}

const unknownTopicPatience = 10 * time.Second

// endOffsets returns the end offset of each partition. A new leader may not know it yet, so
// endOffsets retries until all offsets are known and cover the acknowledged records of h, which may
// be nil. After the time limit, missing records are lost.
func endOffsets(ctx context.Context, admin *kadm.Client, topic string, limit time.Duration, h *History) ([]int64, error) {
	for began := time.Now(); ; {
		ends, err := endOffsetsNow(ctx, admin, topic)
		missing := false
		if err == nil && h != nil {
			if len(ends) < len(h.Start) {
				return nil, fmt.Errorf("topic %s has %d partitions, but had %d: it was replaced", topic, len(ends), len(h.Start))
			}
			for p := range h.Start {
				missing = missing || ends[p] < h.end(int32(p))
			}
		}
		patience := limit
		if errors.Is(err, kerr.UnknownTopicOrPartition) { // the node has just started, or the topic was deleted
			patience = min(limit, unknownTopicPatience)
		}
		if err == nil && !missing || time.Since(began) > patience {
			return ends, err
		}
		if !clock.Sleep(ctx, clock.System{}, 100*time.Millisecond) {
			return nil, ctx.Err()
		}
	}
}

func endOffsetsNow(ctx context.Context, admin *kadm.Client, topic string) ([]int64, error) {
	listed, err := admin.ListEndOffsets(ctx, topic)
	if err = cmp.Or(err, listed.Error()); err != nil {
		return nil, fmt.Errorf("end offsets of %s: %w", topic, err)
	}
	ends := make([]int64, len(listed[topic]))
	for p := range ends {
		o, _ := listed.Lookup(topic, int32(p))
		ends[p] = o.Offset
	}
	return ends, nil
}

// problemsMax is the number of problems that a report describes.
const problemsMax = 20

// problem adds a description.
func (r *Report) problem(format string, args ...any) {
	if len(r.Problems) < problemsMax {
		r.Problems = append(r.Problems, strings.TrimSpace(fmt.Sprintf(format, args...)))
	}
}

// ValueBytesMin is the minimum size of a record's value.
const ValueBytesMin = 32

// keys is the number of different keys in a partition.
const keys = 100

// History describes the records of one run and holds their acknowledgements. It is not safe for
// concurrent use.
type History struct {
	Run        string  `json:"run"` // the run's ID, which is part of each record's key
	Topic      string  `json:"topic"`
	Shared     bool    `json:"shared"` // the topic may contain other records
	ValueBytes int     `json:"value_bytes"`
	Start      []int64 `json:"start"` // end offset of each partition before the first record

	acks [][]int64 // by partition and record number: the offset + acked, or 0 without an acknowledgement
}

// acked is added to the offsets in History.acks, so that 0 can mean "not acknowledged". It is 2
// because an acknowledgement without an offset has offset -1.
const acked = 2

func (h *History) acknowledge(partition int32, number, offset int64) {
	list := &h.acks[partition]
	for int64(len(*list)) <= number {
		*list = append(*list, 0)
	}
	(*list)[number] = offset + acked
}

// end returns the offset after the last acknowledged record.
func (h *History) end(partition int32) int64 {
	end := h.Start[partition]
	for _, a := range h.acks[partition] {
		end = max(end, a-acked+1)
	}
	return end
}

func (h *History) key(partition int32, number int64) []byte {
	return fmt.Appendf(nil, "%s/%d/%d", h.Run, partition, number%keys)
}

// ours reports whether a record with this key belongs to the run.
func (h *History) ours(key []byte) bool {
	run, _, ok := bytes.Cut(key, []byte("/"))
	return ok && string(run) == h.Run
}

// value returns a record's value: its number, followed by letters that depend on the run, the
// partition and the number.
func (h *History) value(partition int32, number int64) []byte {
	run := fnv.New64a()
	_, _ = io.WriteString(run, h.Run)
	rng := rand.NewPCG(run.Sum64()+uint64(partition), uint64(number))
	v := append(strconv.AppendInt(make([]byte, 0, h.ValueBytes+16), number, 10), ' ')
	for len(v) < h.ValueBytes {
		bits := rng.Uint64()
		v = binary.LittleEndian.AppendUint64(v, letters(uint32(bits)))
		v = binary.LittleEndian.AppendUint64(v, letters(uint32(bits>>32)))
	}
	return v[:h.ValueBytes]
}

// letters returns a byte from 'a' to 'p' for every four bits, in their order.
func letters(bits uint32) uint64 {
	x := uint64(bits)
	x = (x | x<<16) & 0x0000ffff0000ffff
	x = (x | x<<8) & 0x00ff00ff00ff00ff
	x = (x | x<<4) & 0x0f0f0f0f0f0f0f0f
	return x + 'a'*0x0101010101010101
}

// number returns the number of a record of the run, and false if its contents differ from the
// contents that were sent.
func (h *History) number(partition int32, key, value []byte) (int64, bool) {
	text, _, _ := bytes.Cut(value, []byte(" "))
	n, err := strconv.ParseInt(string(text), 10, 64)
	return n, err == nil && n >= 0 && bytes.Equal(value, h.value(partition, n)) && bytes.Equal(key, h.key(partition, n))
}

// journal writes a history: a line of JSON, then a line with partition, number and offset for each
// acknowledgement.
type journal struct{ *bufio.Writer }

func newJournal(w io.Writer, h *History) (*journal, error) {
	j := &journal{bufio.NewWriter(w)}
	err := json.NewEncoder(j).Encode(h)
	if err == nil {
		err = j.Flush()
	}
	if err != nil {
		return nil, fmt.Errorf("write the journal: %w", err)
	}
	return j, nil
}

// acknowledge adds a line. The writer returns errors with the next Flush.
func (j *journal) acknowledge(partition int32, number, offset int64) {
	_, _ = fmt.Fprintf(j, "%d %d %d\n", partition, number, offset)
}

// ReadJournal reads a journal. It ignores an incomplete last line.
func ReadJournal(r io.Reader) (*History, error) {
	in := bufio.NewReader(r)
	line, err := in.ReadBytes('\n')
	h := &History{}
	if err == nil {
		err = json.Unmarshal(line, h)
	}
	if err != nil || h.Topic == "" || len(h.Start) == 0 || h.ValueBytes < ValueBytesMin {
		return nil, errors.New("the file is not a journal of `chronik verify`")
	}
	h.acks = make([][]int64, len(h.Start))
	for n := 2; ; n++ {
		line, err := in.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return h, nil
		}
		if err != nil {
			return nil, err
		}
		var partition int32
		var number, offset int64
		if _, err := fmt.Sscanf(line, "%d %d %d\n", &partition, &number, &offset); err != nil || partition < 0 || int(partition) >= len(h.Start) ||
			number < 0 || number > int64(len(h.acks[partition]))+recordsMax {
			return nil, fmt.Errorf("line %d of the journal is invalid: %q", n, line)
		}
		h.acknowledge(partition, number, offset)
	}
}
