package log

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// readSome reads from a random offset on for a while, like a consumer.
func readSome(l *Log, rng *rand.Rand, limit kafka.Offset) error {
	start := l.LogStart()
	if limit <= start {
		return nil
	}
	from := start + kafka.Offset(rng.Int64N(int64(limit-start)))
	if rng.IntN(10) == 0 {
		at, ok, err := l.OffsetForTimestamp(int64(from), limit)
		if err == nil && (ok && at.Timestamp != int64(at.Offset) || ok && at.Offset < from) {
			return fmt.Errorf("first record at or after time %d: %+v", from, at)
		}
		return belowStart(l, from, err)
	}
	for range 20 {
		s, err := l.Read(from, 1+rng.IntN(3000), limit, true)
		if err != nil {
			return belowStart(l, from, err)
		}
		if s.Next <= from && from < limit {
			return fmt.Errorf("a read from %d below %d continues at %d; the log ends at %d, generation %d", from, limit, s.Next, l.LogEnd(), l.Generation())
		}
		if s.Length > 0 {
			err = checkSlice(l, &s)
			s.Release()
		}
		if err != nil || s.Next >= limit {
			return err
		}
		from = s.Next
	}
	return nil
}

func belowStart(l *Log, from kafka.Offset, err error) error {
	if errors.Is(err, kafka.ErrOffsetOutOfRange) && from < l.LogStart() {
		return nil
	}
	return err
}

func checkSlice(l *Log, s *Slice) error {
	buf := make([]byte, s.Length)
	if err := readFull(s.File, "slice", buf, s.Position); err != nil {
		return err
	}
	for rest := buf; len(rest) > 0; {
		b, more, err := record.Next(rest)
		if err != nil || !b.VerifyCRC() {
			return fmt.Errorf("in %+v: %w", *s, err)
		}
		for r, err := range l.codecs.Records(b, 0) {
			if err != nil {
				return err
			}
			text, _, _ := strings.Cut(string(r.Value), " ")
			if n, err := strconv.ParseInt(text, 10, 64); err != nil || n != int64(r.Offset) {
				return fmt.Errorf("offset %d has %q", r.Offset, r.Value)
			}
		}
		rest = more
	}
	return nil
}
