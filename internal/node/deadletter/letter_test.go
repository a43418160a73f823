package deadletter

import (
	"fmt"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/erased"
	"chronik/internal/base/record"
	"chronik/internal/coord/share"
)

func TestFormats(t *testing.T) {
	earlier := Letter{Topic: "other", Group: "others", Copy: Deleted}
	l := Letter{Topic: "jobs", Partition: 2, Offset: 17, Group: "workers", Deliveries: 5, Cause: "why", TopicID: "id", Copy: Full, Timestamp: "42"}
	headers := l.AppendHeaders(earlier.AppendHeaders(nil))
	const want = "[{__dlq.errors.topic jobs} {__dlq.errors.partition 2} {__dlq.errors.offset 17} {__dlq.errors.group workers} " +
		"{__dlq.errors.delivery.count 5} {__dlq.errors.message why} {__dlq.chronik.topic.id id} {__dlq.chronik.copy full} " +
		"{__dlq.chronik.timestamp 42}]"
	if got := fmt.Sprintf("%s", headers[9:]); got != want {
		t.Errorf("headers %s", got)
	}
	if got, copied, ok := Parse(headers); got != l || copied != 9 || !ok {
		t.Errorf("parsed %+v after %d headers, %v", got, copied, ok)
	}
	headers[11].Value = []byte("x")
	if _, _, ok := Parse(headers); ok {
		t.Error("a letter without an offset is valid")
	}
}

// Compaction leaves gaps between batches and inside them.
func TestCompactedRecords(t *testing.T) {
	w := &Writer{o: Options{Codecs: record.NewCodecs(config.Default().Memory)}}
	builder := record.NewBuilder()
	builder.Add(0, nil, []byte("a"))
	builder.Add(0, nil, []byte("b"))
	batch := record.Batch(builder.Build())
	const lastOffsetDelta = 26
	batch[lastOffsetDelta], batch[len(batch)-5] = 2, 2<<1 // moves b to the third offset
	batch.SetBaseOffset(1)
	b := &bundle{runs: []share.Run{{End: 4, Cause: share.Rejected}}, common: Letter{Copy: Full}}
	if err := w.addBatch(b, batch); err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, r := range b.letters {
		l, _, _ := Parse(r.Headers)
		got += fmt.Sprintf("%d %s %s;", l.Offset, l.Copy, r.Value)
	}
	if got != "0 compacted ;1 full a;2 compacted ;3 full b;" {
		t.Error(got)
	}
}

func TestBundleIsBounded(t *testing.T) {
	b := &bundle{runs: []share.Run{{End: 100_000, Cause: share.Rejected}}}
	b.addBelow(100_000, Deleted)
	if n := len(b.letters); n > 2000 || int(b.runs[0].First) != n {
		t.Errorf("%d letters, and the rest %v", n, b.runs)
	}
}

// An erased record gets no letter, whether or not the log still has it.
func TestErasedRecordsGetNoLetter(t *testing.T) {
	w := &Writer{o: Options{Codecs: record.NewCodecs(config.Default().Memory)}}
	builder := record.NewBuilder()
	builder.Add(0, nil, []byte("erased"))
	builder.Add(0, nil, []byte("kept"))
	batch := record.Batch(builder.Build())
	batch.SetBaseOffset(1)
	batch.SetLeaderEpoch(0)
	b := &bundle{runs: []share.Run{{End: 3, Cause: share.Rejected}}, common: Letter{Copy: Full}}
	b.erased = erased.ListOf(erased.Range{End: 2}, erased.Range{From: 2, End: 3, Epoch: 1})
	if err := w.addBatch(b, batch); err != nil || len(b.letters) != 1 || string(b.letters[0].Value) != "kept" || len(b.runs) > 0 {
		t.Errorf("%+v, %v", b, err)
	}
}
