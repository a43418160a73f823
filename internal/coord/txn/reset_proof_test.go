package txn

import (
	"testing"

	"chronik/internal/base/kafka"
)

// timeline returns the history of a producer with one epoch. Each letter is a transaction in t-0
// that commits (C), aborts (A) or stays open (O). The nth is decided at times[n], and complete
// after took.
func timeline(t *testing.T, outcomes string, times []int64, took int64) *chronicle {
	h := newHistory([]kafka.ProducerID{7})
	state := newTransaction("app", 7)
	state.producer.Epoch = 0
	write := func(status Status, millis int64, topics ...Topic) {
		state.status, state.updated, state.topics = status, millis, topics
		r := state.record()
		if err := h.add(kafka.TopicPartition{}, r.Key, r.Value, millis); err != nil {
			t.Fatal(err)
		}
	}
	in := Topic{"t", []int32{0}}
	for i, outcome := range outcomes {
		state.started = times[i] - took
		write(Ongoing, state.started, in)
		switch outcome {
		case 'C':
			write(PrepareCommit, times[i], in)
			write(CompleteCommit, times[i]+took)
		case 'A':
			write(PrepareAbort, times[i], in)
			write(CompleteAbort, times[i]+took)
		}
	}
	return h.byID["app"]
}

func TestOpenTransactionIsFoundInTheHistory(t *testing.T) {
	records, firstRecords := step{}, step{first: true}
	commit := func(millis int64) step { return step{marker: true, commits: true, millis: millis} }
	abort := func(millis int64) step { return step{marker: true, millis: millis} }
	whole := func(steps ...step) trace { return trace{steps, true} }
	part := func(steps ...step) trace { return trace{steps, false} }
	spread, together := []int64{10_000, 10_013, 10_047, 10_070}, []int64{5, 5, 5, 5}
	for name, test := range map[string]struct {
		outcomes string
		times    []int64
		trace    trace
		skew     int64
		want     string
	}{
		"the first":          {"CACA", spread, whole(firstRecords), 0, "commit"},
		"the first, trimmed": {"ACCC", spread, part(firstRecords), 0, "abort"},
		"after one marker":   {"CACC", spread, part(records, commit(10_001), records), 0, "abort"},
		"after a later one":  {"CACC", spread, part(records, commit(10_048), records), 0, "commit"},
		"still open":         {"CO", spread, part(records, commit(10_001), records), 0, "unknown"},
		"beyond the history": {"CC", spread, part(records, commit(10_014), records), 0, "unknown"},
		"far beyond it":      {"CC", spread, part(records, commit(10_048), records), 0, "unknown"},
		"before the history": {"CA", spread, part(records, commit(50), records), 0, "commit"},
		"a repeated marker":  {"CAC", spread, whole(records, commit(10_000), commit(10_002), records), 0, "abort"},
		"no records in one":  {"CAC", spread, whole(records, commit(10_000), abort(10_014), records), 0, "commit"},
		"one millisecond":    {"CCCA", together, whole(records, commit(5), records, commit(5), records), 0, "commit"},
		"clocks differ": {
			"CCAC", spread, part(records, commit(10_301), records, commit(10_314), records), skewMax, "abort",
		},
		"clocks leave a doubt":     {"CCAC", spread, part(records, commit(10_301), records), skewMax, "unknown"},
		"deleted markers":          {"ACC", []int64{100, 10_000, 10_020}, part(step{millis: 9_999}), 0, "commit"},
		"deleted markers, a doubt": {"ACC", spread, part(step{millis: 9_999}), 0, "unknown"},
	} {
		took := min(2, test.times[1]-test.times[0])
		c := timeline(t, test.outcomes, test.times, took)
		in := &sighting{Topic: "t", Producer: 7}
		got := "unknown"
		if m := commonOutcome(c.locate(in, test.trace, test.skew)); m != nil {
			got = map[bool]string{true: "commit", false: "abort"}[m.Commit]
		}
		if got != test.want {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
		c.gapUntil = 20_000
		if found := c.locate(in, test.trace, test.skew); found != nil {
			t.Errorf("%s: found %d transactions, although the history has a later gap", name, len(found))
		}
	}
}
