package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/peer"
	"chronik/internal/views/search/query"
)

// Limits of a search.
const (
	LimitMax    = 10_000
	resultBytes = 64 << 20 // the size limit for the records of a result
	// patience is how long a search waits for a partition to get a leader that responds.
	patience = 5 * time.Second
	retry    = 100 * time.Millisecond
)

// Topic is a topic to search.
type Topic struct {
	Name       string
	ID         kafka.TopicID
	Partitions int32
}

// Search is a search over topics.
type Search struct {
	Topics []Topic
	Query  string
	Since  int64 // NoTime for no limit; Since <= timestamp < Until
	Until  int64
	Limit  int           // the maximum number of records, 1 to LimitMax
	Oldest bool          // return the oldest matching records, the oldest first, instead of the newest
	Time   time.Duration // after this time, the search returns the records found so far

	Decoders Decoders
	Cursor   string // Result.Next of the same search, to continue it; replaces Since and Until
}

// Result is the result of a search. Records are in the order of their offsets within a partition,
// and of their timestamps otherwise.
type Result struct {
	Records []Record
	More    bool   // there may be more matching records: a limit was reached
	Next    string // with More, the cursor for those records
	Covered []Covered
	Missing []Missing // ranges that could not be searched
	Hints   []string  // about the query (query.Query.HintsAfter), and about open transactions
	Time    time.Duration

	Undecodable int64 // the searched records that could not be decoded into fields
}

// Covered is a range of offsets that was searched.
type Covered struct {
	Topic     string
	Partition int32
	From, To  kafka.Offset
	Read      int64 // the number of offsets whose records were compared; the index excluded the others
}

// running is a search in progress.
type running struct {
	Search
	s     *Service
	parts []*partition
	limit int
	more  bool
	start time.Time

	// These become the fields of each Request.
	exact bool
	key   *Key
	picks map[int32][]kafka.Offset
	pass  *pass

	selection *Selection
	replica   *kafka.BrokerID // the node that is asked instead of the leaders; see SelectOn
}

// partition is a partition in a search.
type partition struct {
	topic    string
	left     Part
	from, to kafka.Offset // the whole range to search; -1 if unknown
	records  []Record
	read     int64
	missing  []Missing
	done     bool
	held     bool      // an open transaction begins at the offset in the field to
	heard    time.Time // when the last answer without an error arrived
	stalls   int       // calls in which this partition came first and nothing advanced

	undecodable int64
	dropped     kafka.Offset // the first match, in the order of the search, beyond the limits; -1 if none

	matches    []Match // of a selection
	matchBytes int
	compacted  kafka.Offset
	waitsSince time.Time // when the selection began to wait for an open transaction; zero if it does not
}

// ErrBusy is returned if too many searches are in progress.
var ErrBusy = errors.New("too many searches in progress on this node")

// Search searches the topics on all nodes. It returns an error only if the search is invalid, ctx
// has ended, or there are too many searches.
func (s *Service) Search(ctx context.Context, a *Search) (*Result, error) {
	q, err := query.Parse(a.Query, a.Decoders)
	if err != nil {
		return nil, err
	}
	ctx, leave, err := s.admit(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	r := s.newRunning(a)
	if err := r.resume(); err != nil {
		return nil, err
	}
	err = r.run(ctx, func() error {
		r.merge()
		return nil
	})
	if err != nil {
		return nil, err
	}
	result := r.result(s.o.Clock.Now().Sub(r.start))
	result.Undecodable = r.undecodable()
	result.Hints = slices.Concat(q.HintsAfter(len(result.Records) > 0), r.heldHints(), undecodableHints(result.Undecodable))
	return result, nil
}

func (s *Service) newRunning(a *Search) *running {
	r := &running{Search: *a, s: s, limit: a.Limit, start: s.o.Clock.Now()}
	for _, t := range a.Topics {
		for p := range t.Partitions {
			r.parts = append(r.parts, &partition{
				topic: t.Name, left: Part{Topic: topicID(t.ID), Partition: p, From: -1, To: -1}, from: -1, to: -1, heard: r.start,
				dropped: -1,
			})
		}
	}
	return r
}

// run asks the leaders until all partitions are done, the time is up, or afterRound fails.
func (r *running) run(ctx context.Context, afterRound func() error) error {
	for ctx.Err() == nil {
		waits := r.round(ctx)
		if err := afterRound(); err != nil {
			return err
		}
		if !slices.ContainsFunc(r.parts, func(p *partition) bool { return !p.done }) {
			break
		}
		if r.s.o.Clock.Now().Sub(r.start) >= r.Time {
			r.giveUp(fmt.Sprintf("the search reached its time limit of %v", r.Time))
			break
		}
		if waits {
			clock.Sleep(ctx, r.s.o.Clock, retry)
		}
	}
	return ctx.Err()
}

// heldHints returns a hint about partitions whose last records were not searched, because of an
// open transaction.
func (r *running) heldHints() []string {
	held := slices.DeleteFunc(slices.Clone(r.parts), func(p *partition) bool { return !p.held })
	if len(held) == 0 || r.Oldest && r.more {
		return nil
	}
	p := held[0]
	hint := fmt.Sprintf("an open transaction holds back the records of %s/%d from offset %d on", p.topic, p.left.Partition, p.to)
	if len(held) > 1 {
		hint += fmt.Sprintf(", one of %d such partitions", len(held))
	}
	return []string{hint + "; they were not searched"}
}

// round asks the leaders of all partitions that are not done. waits is set if none of them made
// progress.
func (r *running) round(ctx context.Context) (waits bool) {
	byLeader := map[kafka.BrokerID][]*partition{}
	now := r.s.o.Clock.Now()
	waits = true
	for _, p := range r.parts {
		if p.done {
			continue
		}
		leader, exists := r.s.o.Leader(p.left.id())
		if !exists {
			p.fail(Missing{Reason: "the topic was deleted"}, now, true)
			continue
		}
		if r.replica != nil {
			leader = *r.replica
		}
		if leader == kafka.NoLeader {
			p.fail(Missing{Reason: "the partition has no leader"}, now, false)
			continue
		}
		byLeader[leader] = append(byLeader[leader], p)
	}
	answers := peer.AskAll(byLeader, func(leader kafka.BrokerID, parts []*partition) bool { return r.ask(ctx, leader, parts) })
	for _, progress := range answers {
		waits = waits && !progress
	}
	return waits
}

// ask sends a request to a leader and takes its answer. It returns false if there was no progress.
func (r *running) ask(ctx context.Context, leader kafka.BrokerID, parts []*partition) (progress bool) {
	q := &Request{
		Query: r.Query, Since: r.Since, Until: r.Until, Oldest: r.Oldest, Limit: r.limit, Decoders: r.Decoders,
		Bytes: r.s.callBytes, Millis: int(r.s.callTime.Milliseconds()),
		Exact: r.exact, Key: r.key, Picks: r.picks, Selection: r.selection, Own: r.replica != nil,
	}
	if r.pass != nil {
		q.Tally = &r.pass.Tally
	}
	slices.SortStableFunc(parts, func(a, b *partition) int { return cmp.Compare(a.stalls, b.stalls) })
	q.Parts = lists.Map(parts, func(p *partition) Part { return p.left })
	if r.Since < 0 && r.Since != NoTime { // a leader cannot look up the offset of a time before 1970
		for i := range q.Parts {
			q.Parts[i].From = max(q.Parts[i].From, 0)
		}
	}
	answer, err := r.s.call(ctx, leader, q)
	now := r.s.o.Clock.Now()
	if err == nil && len(answer.Parts) != len(parts) {
		err = errors.New("invalid response")
	}
	if err != nil {
		for _, p := range parts {
			p.fail(failureOf(leader, err), now, errors.Is(err, kafka.ErrUnsupportedVersion))
		}
		return false
	}
	if r.exact && !answer.Exact {
		parts[0].miss(Missing{Reason: fmt.Sprintf("its leader, node %d, runs a release before 0.13.0; upgrade that node", leader)})
		return false
	}
	if r.pass != nil {
		r.pass.receive(answer)
	}
	stalled := true
	for i, p := range parts {
		a := &answer.Parts[i]
		p.take(a)
		p.takeMatches(a, now)
		if a.Error != "" {
			p.fail(failureOf(leader, a.Error), now, false)
		} else {
			p.heard = now
			progress = progress || !a.Waits
		}
		stalled = stalled && !p.done && p.left == q.Parts[i]
	}
	// Count the stall only for the first partition: it may be waiting for an object in the bucket
	// that the others do not need.
	if stalled {
		parts[0].stalls++
	}
	return progress
}

func (s *Service) call(ctx context.Context, to kafka.BrokerID, q *Request) (*Answer, error) {
	if to == s.o.Node {
		return s.answer(ctx, q)
	}
	if s.o.Peers == nil {
		return nil, errors.New("this node has no connection to the partition's leader")
	}
	ctx, cancel := context.WithTimeout(ctx, s.callTime+patience)
	defer cancel()
	return searchRPC.Call(ctx, s.o.Peers, to, q)
}

// take adds a leader's answer to the partition's state.
func (p *partition) take(a *PartAnswer) {
	if p.to < 0 { // stays -1 if the leader had no time for the partition
		p.to, p.held = a.To, a.Held
	}
	if p.left.From < 0 && a.From >= 0 { // From is the log's start until the leader knows where the time range begins
		p.from = a.From
	}
	p.left.From, p.left.To, p.done = a.LeftFrom, a.LeftTo, a.Done
	p.read += a.Read
	p.undecodable += a.Undecodable
	p.records = append(p.records, a.Records...)
	for _, m := range a.Missing {
		m.Failure = true
		p.missing = append(p.missing, m)
	}
}

func failureOf(node kafka.BrokerID, cause any) Missing {
	return Missing{Reason: fmt.Sprintf("node %d: %v", node, cause), Failure: true}
}

// fail notes that a partition cannot be searched now, and gives up if that has lasted for too long.
func (p *partition) fail(why Missing, now time.Time, final bool) {
	if final || now.Sub(p.heard) >= patience {
		p.miss(why)
	}
}

// miss ends the search of a partition, and reports its remaining range as missing.
func (p *partition) miss(why Missing) {
	why.From, why.To = max(p.left.From, p.from), p.left.To
	p.missing, p.done = append(p.missing, why), true
}

func (r *running) giveUp(reason string) {
	for _, p := range r.parts {
		if !p.done {
			p.miss(Missing{Reason: reason})
		}
	}
}

// place is the sort key of a record in the result. Records are sorted by timestamp, but never
// before a record that precedes them in their partition.
//
// Timestamps within a partition can be out of order, such as 10, 30, 20. In a search for the oldest
// records these sort as 10, 30, 30. A partition's later records can then never sort before its last
// one, so merge can end the partition's search once its last record is beyond the limit. With the
// raw timestamps, every partition would have to be read to its end.
type place struct {
	time  int64
	part  int
	index int
}

func (r *running) compare(a, b place) int {
	byTime := cmp.Compare(a.time, b.time)
	if !r.Oldest {
		byTime = -byTime
	}
	return cmp.Or(byTime, cmp.Compare(a.part, b.part), cmp.Compare(a.index, b.index))
}

// places returns the sort keys of all records, sorted, and for each partition the earliest key that
// its next record can have.
func (r *running) places() (all, next []place) {
	for i, p := range r.parts {
		last := place{time: math.MinInt64, part: i}
		if !r.Oldest {
			last.time = math.MaxInt64
		}
		for j := range p.records {
			if t := p.records[j].Timestamp; r.Oldest {
				last.time = max(last.time, t)
			} else {
				last.time = min(last.time, t)
			}
			last.index = j
			all = append(all, last)
		}
		last.index = len(p.records)
		next = append(next, last)
	}
	slices.SortFunc(all, r.compare)
	return all, next
}

// merge drops the records beyond the limits, and ends the search in partitions whose further
// records would all be beyond them.
func (r *running) merge() {
	all, next := r.places()
	size := 0
	for i, p := range all {
		if size += r.parts[p.part].records[p.index].size(); size > r.s.resultBytes && i > 0 {
			r.limit = min(r.limit, i)
			break
		}
	}
	if len(all) < r.limit {
		return
	}
	last := all[r.limit-1]
	keep := make([]int, len(r.parts))
	for _, p := range all[:r.limit] {
		keep[p.part]++
	}
	for i, p := range r.parts {
		if len(p.records) > keep[i] || !p.done && r.compare(next[i], last) > 0 {
			r.more = true
			p.stop(keep[i])
		}
	}
}

// stop ends the search of a partition, and keeps only its first keep records.
func (p *partition) stop(keep int) {
	if keep < len(p.records) {
		p.dropped = p.records[keep].Offset
	}
	p.records, p.done = slices.Clip(p.records[:keep]), true
}

// result returns the records in order, and the ranges that were searched.
func (r *running) result(took time.Duration) *Result {
	out := &Result{More: r.more, Time: took, Records: []Record{}}
	if r.more {
		out.Next = r.cursor()
	}
	all, _ := r.places()
	for _, at := range all {
		p := r.parts[at.part]
		found := p.records[at.index]
		found.Topic, found.Partition = p.topic, p.left.Partition
		out.Records = append(out.Records, found)
	}
	for _, p := range r.parts {
		c := Covered{Topic: p.topic, Partition: p.left.Partition, From: p.from, To: p.to, Read: p.read}
		if r.Oldest {
			c.To = max(p.left.From, c.From)
		} else {
			c.From = min(max(p.left.To, c.From), c.To)
		}
		for _, m := range joined(p.missing) {
			if m.From <= c.From && c.From < m.To {
				c.From = m.To
			}
		}
		if c.From < c.To {
			// Some records are read again after an interruption, so limit the count to the range.
			c.Read = min(c.Read, int64(c.To-c.From))
			out.Covered = append(out.Covered, c)
		}
		for _, m := range p.missing {
			m.Topic, m.Partition = p.topic, p.left.Partition
			out.Missing = append(out.Missing, m)
		}
	}
	out.Missing = joined(out.Missing)
	return out
}

// joined joins ranges that are next to each other.
func joined(all []Missing) (joined []Missing) {
	slices.SortStableFunc(all, func(a, b Missing) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.From, b.From))
	})
	for _, m := range all {
		if n := len(joined); n > 0 {
			if last := &joined[n-1]; last.Topic == m.Topic && last.Partition == m.Partition && last.To == m.From && last.To >= 0 {
				last.To = m.To
				continue
			}
		}
		joined = append(joined, m)
	}
	return joined
}
