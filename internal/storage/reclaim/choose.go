package reclaim

import (
	"bytes"
	"cmp"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/space"
)

// This file chooses what a short disk deletes early. It has no I/O, lock or clock. shorten_early.go
// gathers the facts and acts on the choice.
//
// Topics pay in the order of their whole size on the disk, until it is no longer short. The largest
// one with old records is the measure: a topic with under a quarter of its bytes is small, and is
// spared, because probably it is not what fills the disk.
//
// Suppose that clicks has 900 MB, and orders 100 MB of old records. If 300 MB of clicks are old,
// orders is spared, even if clicks cannot be shortened now. If only one record of clicks is old,
// orders is still spared for as long as the disk takes records. It pays when producers are about to
// be refused, and only if they can then go on.

const (
	// A topic is small if the largest one with old records is over smallBelow times as large.
	smallBelow = 4
	// A small topic stays unless it frees 1/helpfulShare of disk.free.min.bytes.
	helpfulShare = 4
)

// shortage has all that the choice depends on.
type shortage struct {
	missing int64 // the bytes that the disk lacks, even once the harmless work is done
	least   int64 // disk.free.min.bytes
	room    int64 // for the rewrite of a segment
	full    bool  // see space.Disk.Full
	tight   bool  // see space.Disk.Tight
	logs    []logFacts
}

// logFacts describe one replica on the disk.
type logFacts struct {
	id    kafka.TopicPartition
	start kafka.Offset
	bytes int64

	deletable bool // its cleanup.policy is delete alone
	tiered    bool // the topic has tiered storage
	inBucket  bool // the partition has records there
	busy      bool // an upload or a rewrite is about to free its space
	needed    bool // producers stop unless this replica gets space

	records oldRecords
}

// oldRecords has the facts that take an open log, or a call to the leader. They are asked for only
// where they matter, because most partitions are idle, and open logs need memory.
type oldRecords interface {
	// exist reports whether the first record is older than disk.full.retention.ms, or may be.
	exist() bool
	// end returns the offset below which all records are that old, and committed.
	end() kafka.Offset
	// permitted returns how far the leader would delete now; at most end.
	permitted() kafka.Offset
	// layout returns how the log's segments are laid out.
	layout() layout
}

// layout tells what a new start does to a log's segments.
type layout struct {
	splitAt    func(kafka.Offset) log.Split
	rewritable bool // the log is not damaged
}

// cut is a new start for one of shortage.logs, and the space that it frees.
type cut struct {
	log   *logFacts
	start kafka.Offset
	bytes int64
}

// choose returns the deletions for a shortage. It returns none if all of them together would not
// let producers go on.
func choose(s *shortage) []cut {
	topics := s.topics()
	mayPay := func(t topicFacts) bool { return slices.ContainsFunc(t.logs, s.mayPay) }
	if s.missing <= 0 || !slices.ContainsFunc(topics, mayPay) {
		return nil
	}
	first := slices.IndexFunc(topics, topicFacts.hasOld)
	if first < 0 {
		return nil
	}
	topics = topics[first:]
	large := 1
	for large < len(topics) && topics[large].bytes*smallBelow >= topics[0].bytes {
		large++
	}
	var cuts []cut
	for _, t := range topics[:large] {
		cuts = s.shorten(cuts, t, s.mayPay)
	}
	if total(cuts) < s.enough() {
		cuts = s.addSmall(cuts, topics[:large], topics[large:])
	}
	if total(cuts) < s.enough() {
		return nil
	}
	return cuts
}

// enough returns the least gain that lets producers go on.
func (s *shortage) enough() int64 { return space.WorthDeleting(s.missing, s.least) }

// mayPay lets a tiered partition without uploads wait until the disk is full, because the bucket
// may yet take its records.
func (s *shortage) mayPay(l *logFacts) bool { return l.needed && !l.busy && (!l.tiered || s.full) }

// mustPay is mayPay for a small topic. A follower has no reason to pay sooner than a leader: one
// that the ISR needs copies records, and catches up, until its disk is tight.
func (s *shortage) mustPay(l *logFacts) bool { return s.mayPay(l) && s.tight }

// addSmall lets small topics pay, until the old records of those before them are enough.
func (s *shortage) addSmall(cuts []cut, large, small []topicFacts) []cut {
	mustPay := func(t topicFacts) bool { return slices.ContainsFunc(t.logs, s.mustPay) }
	if !slices.ContainsFunc(small, mustPay) {
		return cuts
	}
	var larger int64
	for _, t := range large {
		larger += s.couldFree(t, larger)
	}
	for _, t := range small {
		if larger >= s.enough() {
			break
		}
		own := s.couldFree(t, larger)
		if own < s.least/helpfulShare {
			continue
		}
		larger += own
		cuts = s.shorten(cuts, t, s.mustPay)
	}
	return cuts
}

// shorten adds the cuts of a topic's logs that pay, as far as the disk still lacks space.
func (s *shortage) shorten(cuts []cut, t topicFacts, pays func(*logFacts) bool) []cut {
	gain := total(cuts)
	for _, l := range t.logs {
		if gain >= s.missing {
			break
		}
		if !pays(l) {
			continue
		}
		if c := s.cutAt(l, l.records.permitted(), gain); c.bytes > 0 {
			cuts = append(cuts, c)
			gain += c.bytes
		}
	}
	return cuts
}

// couldFree returns what a topic's old records would add to a gain, whether or not they may go now.
func (s *shortage) couldFree(t topicFacts, gain int64) (bytes int64) {
	for _, l := range t.logs {
		if gain+bytes < s.missing {
			bytes += s.cutAt(l, l.records.end(), gain+bytes).bytes
		}
	}
	return bytes
}

// cutAt returns the cut up to limit that adds most to a gain, or none if it is not worth a rewrite.
func (s *shortage) cutAt(l *logFacts, limit kafka.Offset, gain int64) cut {
	if limit <= l.start {
		return cut{}
	}
	wanted := max(s.missing-gain, rewriteBytesMin)
	start, bytes := l.records.layout().lowestStart(l.start, limit, wanted, s.room+gain)
	if bytes < rewriteBytesMin {
		return cut{}
	}
	return cut{l, start, bytes}
}

func total(cuts []cut) (bytes int64) {
	for _, c := range cuts {
		bytes += c.bytes
	}
	return bytes
}

// topicFacts has the logs of a topic that could ever lose records early, the largest first.
type topicFacts struct {
	id    kafka.TopicID
	bytes int64
	logs  []*logFacts
}

func (t topicFacts) hasOld() bool {
	return slices.ContainsFunc(t.logs, func(l *logFacts) bool { return l.records.exist() })
}

// topics returns the topics that have such logs, the largest first.
func (s *shortage) topics() []topicFacts {
	var topics []topicFacts
	index := map[kafka.TopicID]int{}
	for i := range s.logs {
		l := &s.logs[i]
		if !l.deletable || l.inBucket {
			continue
		}
		at, known := index[l.id.Topic]
		if !known {
			at = len(topics)
			index[l.id.Topic] = at
			topics = append(topics, topicFacts{id: l.id.Topic})
		}
		topics[at].bytes += l.bytes
		topics[at].logs = append(topics[at].logs, l)
	}
	for _, t := range topics {
		slices.SortStableFunc(t.logs, func(a, b *logFacts) int { return cmp.Compare(b.bytes, a.bytes) })
	}
	slices.SortFunc(topics, func(a, b topicFacts) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), bytes.Compare(a.id[:], b.id[:]))
	})
	return topics
}
