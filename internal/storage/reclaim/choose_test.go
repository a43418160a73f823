package reclaim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
)

const (
	recordBytes = 100_000
	leastFree   = 40 * recordBytes
)

// modelLog starts at offset 0, and has records of recordBytes.
type modelLog struct {
	records, perSegment int64
	old, allowed        kafka.Offset
	opened              bool
}

func (m *modelLog) exist() bool { return m.end() > 0 }

func (m *modelLog) end() kafka.Offset {
	m.opened = true
	return m.old
}

func (m *modelLog) permitted() kafka.Offset { return min(m.end(), m.allowed) }

func (m *modelLog) layout() layout {
	return layout{rewritable: true, splitAt: func(offset kafka.Offset) log.Split {
		at := int64(offset)
		base := at / m.perSegment * m.perSegment
		if at == m.records {
			base = at
		}
		end := min(base+m.perSegment, m.records)
		return log.Split{Whole: base * recordBytes, Deleted: (at - base) * recordBytes, Kept: (end - at) * recordBytes}
	}}
}

// plain returns the only log of a topic. Producers need it, and each record has its own segment.
func plain(topic byte, records, old int64) logFacts {
	return logFacts{
		id: kafka.TopicPartition{Topic: kafka.TopicID{topic}}, bytes: records * recordBytes,
		deletable: true, needed: true,
		records: &modelLog{records: records, perSegment: 1, old: kafka.Offset(old), allowed: NoHold},
	}
}

func withFree(free int64, logs ...logFacts) *shortage {
	return &shortage{
		missing: 4*leastFree - free, least: leastFree, room: free / 4 * 3,
		full: free < 2*leastFree, tight: free < leastFree*5/4, logs: logs,
	}
}

func TestWhatAShortDiskDeletes(t *testing.T) {
	const short, full, refusing = 3 * leastFree, 3 * leastFree / 2, leastFree
	with := func(l logFacts, change func(*logFacts)) logFacts {
		change(&l)
		return l
	}
	unneeded := with(plain(1, 2000, 2000), func(l *logFacts) { l.needed = false })
	tiered := with(plain(1, 2000, 2000), func(l *logFacts) { l.tiered = true })
	uploading := with(tiered, func(l *logFacts) { l.busy = true })
	oneOld := plain(1, 2000, 1)
	for name, c := range map[string]struct {
		s    *shortage
		want string // the new starts, by topic
	}{
		"the largest pays":             {withFree(short, plain(1, 900, 900), plain(2, 1000, 1000)), "2:40"},
		"then the next":                {withFree(short, plain(1, 900, 900), plain(2, 1000, 10)), "1:30 2:10"},
		"a young topic is no measure":  {withFree(short, plain(1, 2000, 0), plain(2, 240, 240)), "2:40"},
		"one old record, still room":   {withFree(full, oneOld, plain(2, 240, 240)), ""},
		"one old record, and refusals": {withFree(refusing, oneOld, plain(2, 240, 240)), "1:1 2:119"},
		"the large one is enough":      {withFree(refusing, plain(1, 2000, 10), plain(2, 240, 240)), "1:10"},
		"it would be enough":           {withFree(refusing, unneeded, plain(2, 240, 240)), ""},
		"the next small one is spared": {withFree(refusing, oneOld, plain(2, 50, 50), plain(3, 40, 40)), "1:1 2:50"},
		"two small ones help together": {withFree(0, oneOld, plain(2, 30, 30), plain(3, 29, 29)), "1:1 2:30 3:29"},
		"one alone does not":           {withFree(0, oneOld, plain(2, 30, 30)), ""},
		"a tiny one hardly helps":      {withFree(refusing, oneOld, plain(2, 9, 9)), ""},
		"nothing is uploaded":          {withFree(short, tiered), ""},
		"and the disk is full":         {withFree(full, tiered), "1:100"},
		"an upload makes progress":     {withFree(refusing, uploading), ""},
	} {
		var got []string
		for _, cut := range choose(c.s) {
			got = append(got, fmt.Sprintf("%d:%d", cut.log.id.Topic[0], cut.start))
		}
		if slices.Sort(got); fmt.Sprint(got) != "["+c.want+"]" {
			t.Errorf("%s: %v, want %s", name, got, c.want)
		}
	}
}

// randomShortage has topics of very different sizes. With simple, any start frees its records, and
// all old records may go.
func randomShortage(rng *rand.Rand, simple bool) *shortage {
	s := withFree(rng.Int64N(4*leastFree) >> rng.IntN(2))
	rarely := func() bool { return !simple && rng.IntN(6) == 0 }
	for topic := range byte(1 + rng.IntN(5)) {
		size, compacted, tiered := int64(4)<<rng.IntN(9), rarely(), rarely()
		for partition := range 1 + rng.Int32N(3) {
			records := 1 + rng.Int64N(size)
			l := plain(topic, records, []int64{0, 1, records, rng.Int64N(records)}[rng.IntN(4)])
			l.id.Partition = partition
			l.deletable, l.tiered, l.inBucket = !compacted, tiered, rarely()
			l.busy, l.needed = rarely(), !rarely()
			if m := l.records.(*modelLog); !simple {
				m.perSegment = 1 + rng.Int64N(100)
				if rarely() {
					m.allowed = kafka.Offset(rng.Int64N(records))
				}
			}
			s.logs = append(s.logs, l)
		}
	}
	return s
}

func TestChoiceTakesOnlyWhatMayGo(t *testing.T) {
	deletions := 0
	for seed := range testkit.Seeds(t, 20_000, 5000) {
		s := randomShortage(rand.New(rand.NewPCG(seed, 1)), false)
		cuts := choose(s)
		for i, c := range cuts {
			l, m := c.log, c.log.records.(*modelLog)
			for rule, holds := range map[string]bool{
				"young records stay":                        c.start <= m.old,
				"the leader permits it":                     c.start <= m.allowed,
				"compacted topics stay":                     l.deletable,
				"partitions with tiered records stay":       !l.inBucket,
				"producers need the replica":                l.needed,
				"an upload that makes progress is awaited":  !l.busy,
				"a tiered partition waits for a full disk":  !l.tiered || s.full,
				"nothing goes once the disk has space":      total(cuts[:i]) < s.missing,
				"the gain is no more than what is deleted":  0 < c.bytes && c.bytes <= int64(c.start)*recordBytes,
				"all deletions together let producers work": total(cuts) >= s.enough(),
			} {
				if !holds {
					t.Fatalf("seed %d: %+v at %d breaks the rule that %s", seed, *l, c.start, rule)
				}
			}
			deletions++
		}
	}
	if deletions < 1000 {
		t.Errorf("only %d deletions", deletions)
	}
}

// topicSums has a topic's bytes, its old ones, and those that it loses.
type topicSums struct{ bytes, old, lost int64 }

func sumsOf(s *shortage, cuts []cut) []*topicSums {
	topics := map[byte]*topicSums{}
	for _, l := range s.logs {
		if topics[l.id.Topic[0]] == nil {
			topics[l.id.Topic[0]] = &topicSums{}
		}
		topics[l.id.Topic[0]].bytes += l.bytes
		topics[l.id.Topic[0]].old += int64(l.records.end()) * recordBytes
	}
	for _, c := range cuts {
		topics[c.log.id.Topic[0]].lost += c.bytes
	}
	var all []*topicSums
	for _, id := range slices.Sorted(maps.Keys(topics)) {
		all = append(all, topics[id])
	}
	slices.SortStableFunc(all, func(a, b *topicSums) int { return int(b.bytes - a.bytes) })
	return slices.DeleteFunc(all, func(t *topicSums) bool { return t.old == 0 })
}

func TestChoiceSparesSmallTopicsUnlessProducersStop(t *testing.T) {
	smallPaid, smallSpared := 0, 0
	for seed := range testkit.Seeds(t, 20_000, 5000) {
		s := randomShortage(rand.New(rand.NewPCG(seed, 2)), true)
		cuts := choose(s)
		topics := sumsOf(s, cuts)
		var larger, left int64 // the old bytes of the earlier topics that may pay, and what stays of them
		for _, topic := range topics {
			small := topic.bytes*4 < topics[0].bytes
			spared := small && (!s.tight || larger >= s.enough() || topic.old < leastFree/4)
			switch {
			case topic.lost > 0 && spared:
				t.Fatalf("seed %d: the small topic %+v pays, after %d old bytes", seed, *topic, larger)
			case topic.lost > 0 && left > 0:
				t.Fatalf("seed %d: %+v pays, although larger topics keep %d old bytes", seed, *topic, left)
			case spared:
				smallSpared++
				continue
			case small && topic.lost > 0:
				smallPaid++
			}
			larger += topic.old
			left += topic.old - topic.lost
		}
		if larger >= s.enough() && total(cuts) < min(larger, s.missing) {
			t.Fatalf("seed %d: %d of %d bytes are freed, and the disk lacks %d", seed, total(cuts), larger, s.missing)
		}
	}
	if smallPaid < 50 || smallSpared < 50 {
		t.Errorf("%d small topics have paid, and %d were spared", smallPaid, smallSpared)
	}
}

func TestChoiceOpensNoLogInVain(t *testing.T) {
	large, small := plain(1, 1000, 1000), plain(2, 10, 10)
	opened := func(l logFacts) bool { return l.records.(*modelLog).opened }
	large.needed, small.needed = false, false
	if choose(withFree(0, large, small)); opened(large) || opened(small) {
		t.Error("a log is opened although no producer needs the disk")
	}
	large.needed, small.needed = true, true
	if choose(withFree(0, large, small)); !opened(large) || opened(small) {
		t.Error("the log of a spared topic is opened")
	}
}
