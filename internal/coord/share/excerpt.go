package share

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"math"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/record/dates"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
)

// excerpt describes a range of the log completely: an offset in the range that is in none of the
// batches has nothing to deliver.
type excerpt struct {
	offsets
	batches   []batch
	inspected []offsets // the ranges for which the field records lists every record
	records   []inspection
	removed   []offsets // the offsets that the log no longer has, if scanner.findRemoved is set
	erased    []offsets // likewise, but an operator has erased them, which is no loss

	// Buffers that are reused by the next scan.
	spans    []span
	buffer   []byte // bytes read from a file
	position int    // the position of buffer in that file
	aborted  record.AbortFilter[log.AbortedTransaction]
}

type batch struct {
	offsets
	Section
	used bool // a record of the batch was acquired
}

// Section is a range of the bytes of replica.Records.
type Section struct{ Position, Length int }

// inspection has the fields of a record that delays and key order depend on.
type inspection struct {
	offset    kafka.Offset
	key       uint64
	notBefore int64 // 0 without the header, or invalidTime
}

// scanner builds excerpts from the results of reads.
type scanner struct {
	rules  *config.ShareGroups
	codecs *record.Codecs
	seed   maphash.Seed
	now    time.Time
	// findRemoved makes the scanner fill excerpt.removed. That requires decoding the batches that
	// have lost records.
	findRemoved bool
	erased      erased.List
	shortened   bool // the holes within a batch never had records, because they were duplicates
}

// scan fills e from the result of a plan's read. It decodes records only in the ranges that the
// plan inspects, and elsewhere reads only batch headers.
func (s *scanner) scan(e *excerpt, p plan, read *replica.FetchResult) error {
	e.offsets = offsets{p.first, max(p.first, read.Next)}
	e.batches, e.inspected, e.records, e.buffer = e.batches[:0], e.inspected[:0], e.records[:0], e.buffer[:0]
	e.removed, e.erased = e.removed[:0], e.erased[:0]
	e.aborted.Reset(read.Aborted)
	inspecting := false // the previous batch was inspected
	present := p.first  // the offset after the last one that was found in the log
	for at := (Section{}); at.Position < read.Records.Len(); at.Position += at.Length {
		head, err := e.bytes(&read.Records, Section{at.Position, record.HeaderSize}, at.Length < smallBatch)
		if err != nil {
			return err
		}
		if at.Length = head.Size(); at.Length < record.HeaderSize {
			return kafka.ErrCorruptMessage.With("a batch after offset %d has %d bytes", p.first, at.Length)
		}
		b := batch{offsets: offsets{max(p.first, head.BaseOffset()), head.NextOffset()}, Section: at}
		hidden := head.Control() || e.aborted.Aborts(head)
		if hidden || b.first >= b.end || head.Count() == 0 {
			if hidden {
				present = s.found(e, present, b.offsets)
			}
			continue
		}
		if head.BaseOffset() >= p.end {
			e.end = head.BaseOffset()
			break
		}
		e.batches = append(e.batches, b)
		if !s.findRemoved || int64(head.Count()) == int64(b.end-head.BaseOffset()) {
			present = s.found(e, present, b.offsets)
		} else if err := s.views(e, &read.Records, b, func(v *record.View) {
			present = s.found(e, present, offsets{v.Offset, v.Offset + 1})
		}); err != nil {
			return err
		}
		for s.shortened && len(e.removed) > 0 && e.removed[len(e.removed)-1].first >= b.first {
			e.removed = e.removed[:len(e.removed)-1]
		}
		for len(p.inspect) > 0 && p.inspect[0].end <= b.first {
			p.inspect = p.inspect[1:]
		}
		if len(p.inspect) == 0 || p.inspect[0].first >= b.end {
			inspecting = false
			continue
		}
		if !inspecting {
			e.inspected, inspecting = append(e.inspected, b.offsets), true
		}
		e.inspected[len(e.inspected)-1].end = b.end
		if err := s.inspect(e, &read.Records, b); err != nil {
			return err
		}
	}
	s.found(e, present, offsets{e.end, e.end})
	return nil
}

// found is called for a range r that the log has; present is the end of the previous such range. It
// notes the offsets from present up to r as removed, and returns the next value of present.
func (s *scanner) found(e *excerpt, present kafka.Offset, r offsets) kafka.Offset {
	if s.findRemoved && present < r.first {
		s.noteAbsent(e, offsets{present, r.first})
	}
	return max(present, r.end)
}

// noteAbsent divides a range that the log lacks into erased and removed offsets.
func (s *scanner) noteAbsent(e *excerpt, gap offsets) {
	byOffset := func(a, b erased.Range) int { return cmp.Compare(a.From, b.From) }
	if s.erased.Overlaps(gap.first, gap.end) {
		for _, r := range slices.SortedFunc(s.erased.Within(gap.first, gap.end), byOffset) {
			if gap.first < r.From {
				e.removed = append(e.removed, offsets{gap.first, r.From})
			}
			e.erased = append(e.erased, offsets{r.From, r.End})
			gap.first = max(gap.first, r.End)
		}
	}
	if gap.first < gap.end {
		e.removed = append(e.removed, gap)
	}
}

// views calls f for each record of a batch.
func (s *scanner) views(e *excerpt, records *replica.Records, b batch, f func(*record.View)) error {
	whole, err := e.bytes(records, b.Section, true)
	if err != nil {
		return err
	}
	var buffer record.Buffer
	defer buffer.Release()
	data, err := s.codecs.Plain(&buffer, whole, 0)
	if err != nil {
		return err
	}
	return whole.Views(data, func(v *record.View) bool {
		f(v)
		return true
	})
}

func (s *scanner) inspect(e *excerpt, records *replica.Records, b batch) error {
	return s.views(e, records, b, func(v *record.View) {
		r := inspection{offset: v.Offset}
		if s.rules.OrderByKey && v.Key != nil {
			r.key = maphash.Bytes(s.seed, v.Key) | 1 // a hash collision only makes two keys wait for each other
		}
		if header := s.rules.NotBeforeHeader; header != "" {
			for name, value := range v.Headers() {
				if string(name) == header { // the last one counts, as in Kafka's clients
					r.notBefore = parseTime(value, s.now.Add(maxDelay(s.rules)))
				}
			}
		}
		e.records = append(e.records, r)
	})
}

// After a batch smaller than smallBatch, reading readAhead bytes at once is cheaper than one read
// for each header.
const (
	smallBatch = 4 << 10
	readAhead  = 16 << 10
)

// bytes returns a section of the records, which is valid until the next call.
func (e *excerpt) bytes(records *replica.Records, s Section, ahead bool) (record.Batch, error) {
	if s.Position+s.Length > records.Len() {
		return nil, kafka.ErrCorruptMessage.With("a batch after offset %d is incomplete", e.first)
	}
	if all := records.Bytes(); all != nil {
		return all[s.Position:][:s.Length], nil
	}
	if s.Position < e.position || s.Position+s.Length > e.position+len(e.buffer) {
		n := s.Length
		if ahead {
			n = max(n, min(readAhead, records.Len()-s.Position))
		}
		part := records.Section(s.Position, n)
		var err error
		if e.buffer, err = part.AppendTo(e.buffer[:0]); err != nil {
			return nil, err
		}
		e.position = s.Position
	}
	return e.buffer[s.Position-e.position:][:s.Length], nil
}

// used returns the sections of the batches with acquired records.
func (e *excerpt) used() (sections []Section, size int) {
	for _, b := range e.batches {
		if !b.used {
			continue
		}
		size += b.Length
		if n := len(sections); n > 0 && sections[n-1].Position+sections[n-1].Length == b.Position {
			sections[n-1].Length += b.Length
		} else {
			sections = append(sections, b.Section)
		}
	}
	return sections, size
}

const (
	// MaxDelay is how far in the future a not-before header may be in a group with a dead-letter
	// topic. A later time is probably a mistake, and would hold up retention until then.
	MaxDelay = 366 * 24 * time.Hour
	// maxDelayWithoutLetters, ten years, is the limit for other groups. They deliver a record with
	// an invalid time at once, which is worse than a long wait.
	maxDelayWithoutLetters = 3653 * 24 * time.Hour
	// Numbers from minMillis on (1973) are milliseconds, and those from minSeconds on (2001) are
	// seconds. Smaller ones are probably durations.
	minMillis   = 1e11
	minSeconds  = 1e9
	invalidTime = -1
)

func maxDelay(rules *config.ShareGroups) time.Duration {
	if rules.DeadLetterTopic == "" {
		return maxDelayWithoutLetters
	}
	return MaxDelay
}

// parseTime returns the time in a header in milliseconds since 1970, rounded up, or invalidTime.
// An empty value and 0 mean no delay.
func parseTime(value []byte, latest time.Time) int64 {
	value = bytes.TrimSpace(value)
	if last := len(value) - 1; last > 0 && value[0] == '"' && value[last] == '"' { // as JSON
		value = value[1:last]
	}
	if len(value) == 0 {
		return 0
	}
	millis := parseAnyTime(value)
	if millis == 0 || minMillis <= millis && millis <= float64(latest.UnixMilli()) {
		return int64(millis)
	}
	return invalidTime
}

// parseAnyTime is like parseTime, but does not check the range.
func parseAnyTime(value []byte) (millis float64) {
	const timeBytesMax = 100
	if len(value) > timeBytesMax {
		return invalidTime
	}
	if bytes.IndexByte(value, ':') < 0 {
		// A number may have a fraction, as from Python's time.time().
		number, err := strconv.ParseFloat(string(value), 64)
		switch {
		case err != nil: // perhaps a date
		case number < 0:
			return invalidTime
		case minSeconds <= number && number < minMillis:
			return math.Ceil(number * 1000)
		default:
			return math.Ceil(number)
		}
	}
	// RFC 3339 comes first: it allocates nothing, and has the year 1 of a time that was never set.
	var t time.Time
	err := t.UnmarshalText(value)
	if err != nil {
		// An import refuses a time without a zone. Here, that would run the job at once.
		notation := dates.Notation{Zone: time.UTC}
		t, err = notation.Timestamp(string(value))
	}
	if err != nil {
		return invalidTime
	}
	return float64(max(minMillis, t.Add(time.Millisecond-1).UnixMilli()))
}
