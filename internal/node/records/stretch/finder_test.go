package stretch

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/records/export"
)

const day = 86_400_000

// fakeLog returns one batch for each fetch.
type fakeLog struct {
	batches      []record.Batch
	start, local kafka.Offset
	end          kafka.Offset
	behind       int64
	others       int // the other partitions of the topic
	pending      bool
	fetches      int
}

// add appends a batch with a record of 100 kB for each timestamp.
func (l *fakeLog) add(timestamps ...int64) {
	b := record.NewBuilder()
	b.BaseOffset = l.end
	for _, timestamp := range timestamps {
		b.Add(timestamp, nil, make([]byte, 100_000))
	}
	l.batches = append(l.batches, b.Build())
	l.end += kafka.Offset(len(timestamps))
}

func (l *fakeLog) LogStart() kafka.Offset { return l.start }

func (l *fakeLog) Fetch(r replica.FetchRequest) (replica.FetchResult, error) {
	l.fetches++
	res := replica.FetchResult{Next: r.From, Pending: l.pending, Behind: l.behind}
	res.LocalStart = l.local
	if r.From < l.start {
		return res, kafka.ErrOffsetOutOfRange
	}
	if i := slices.IndexFunc(l.batches, func(b record.Batch) bool { return b.NextOffset() > r.From }); i >= 0 {
		res.Records, res.Next = replica.CopiedRecords(l.batches[i]), l.batches[i].NextOffset()
	}
	return res, nil
}

func (l *fakeLog) ask(t *testing.T, f *Finder, h history, times export.Times) string {
	ctx, cancel := context.WithTimeout(t.Context(), CallTime)
	defer cancel()
	a := f.find(ctx, l, l.others+1, h, Question{To: l.end, Times: times})
	text := ""
	for _, s := range a.Stretches {
		text += fmt.Sprintf("%d-%d ", s.From, s.To)
	}
	return fmt.Sprintf("%snext %d, unaided %v", text, a.Next, a.Unaided)
}

func TestFind(t *testing.T) {
	minute := export.Times{Since: 100, Until: 200}
	for name, c := range map[string]struct {
		change func(*fakeLog)
		toEnd  bool
		want   string
	}{
		"backfill and mixed batch": {want: "0-2 6-9 next 10, unaided false"},
		"deleted":                  {change: func(l *fakeLog) { l.start = 4 }, want: "0-4 next 4, unaided false"},
		"slow bucket":              {change: func(l *fakeLog) { l.pending = true }, want: "next 0, unaided false"},
		"small tier":               {change: func(l *fakeLog) { l.local = 10 }, want: "0-2 6-9 next 10, unaided false"},
		"large tier": {
			change: func(l *fakeLog) { l.local, l.end = 1e6, 1e6 }, want: "0-2 next 6, unaided true"},
		"large tier, to the end": { // offset 10 is not readable
			change: func(l *fakeLog) { l.local, l.end = 1e6, 1e6 }, toEnd: true,
			want: "0-2 6-9 10-11 next 11, unaided false"},
		"large disk": {
			change: func(l *fakeLog) { l.behind, l.end = 1e11, 1e6 }, want: "0-2 next 6, unaided true"},
		"many small records": {
			change: func(l *fakeLog) { l.behind, l.end = 1e8, 1e6 }, want: "0-2 6-9 10-11 next 11, unaided false"},
		"many partitions": {
			change: func(l *fakeLog) { l.behind, l.end, l.others = 1e8, 1e6, 99 }, want: "0-2 next 6, unaided true"},
		"undecodable": {
			change: func(l *fakeLog) { l.batches[5][record.HeaderSize] = 1 }, want: "0-2 6-10 next 10, unaided false"},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &fakeLog{}
			for _, batch := range [][]int64{{100}, {199}, {200, 99, 300}, {2 * day}, {3 * day, 150, 4 * day}, {5 * day}} {
				l.add(batch...)
			}
			if c.change != nil {
				c.change(l)
			}
			minute.ToEnd = c.toEnd
			if got := l.ask(t, NewFinder(&record.Codecs{}), history{}, minute); got != c.want {
				t.Errorf("%s: %s, want %s", name, got, c.want)
			}
		})
	}
}

func TestBoundsAreRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, l := NewFinder(&record.Codecs{}), &fakeLog{}
		for i := range int64(200) { // two spans
			l.add(i)
		}
		check := func(h history, since int64, want string, fetches int) {
			t.Helper()
			l.fetches = 0
			got := l.ask(t, f, h, export.Times{Since: since, Until: since + 1})
			if got != want+", unaided false" || l.fetches != fetches {
				t.Errorf("since %d: %s after %d fetches, want %s after %d", since, got, l.fetches, want, fetches)
			}
		}
		check(history{}, 5, "5-6 next 200", 200)
		check(history{}, 190, "190-191 next 200", 32)
		check(history{}, 500, "next 200", 0)
		l.add(500)
		check(history{}, 500, "200-201 next 201", 1)

		*l = fakeLog{}
		l.add(900)
		check(history{epoch: 1}, 900, "0-1 next 1", 1)
		check(history{generation: 1}, 900, "0-1 next 1", 1)
	})
}
