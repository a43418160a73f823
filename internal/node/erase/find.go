package erase

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

// cause says why a record is erased.
type cause int

const (
	matched     cause = iota // by a key or field
	named                    // by its position
	earlier                  // it precedes such a record of its key, in a compacted topic
	onlyInTable              // a row matches, whose record has left the log
	inherited                // a compacted fork has it from a topic that loses it
)

type found struct {
	search.Match
	cause cause
}

// topic is what has been found in a topic.
type topic struct {
	*metadata.Topic
	compacted   bool
	searched    bool // for keys and fields
	repeated    bool // the request names a record that is erased already
	hasTable    bool
	tagged      bool // its table has tags with rows that an unclean election has dropped
	taggedRows  int  // the matches among them; see tags.go
	parts       []partition
	undecodable int64 // with those that are erased
}

type partition struct {
	end     kafka.Offset // the records from here on are newer than the search
	records map[kafka.Offset]found
	missing []search.Missing

	tombstones []tombstone
	kept       int          // tombstones that match, and stay
	compacted  kafka.Offset // see search.Selected
	endsKey    bool         // a key loses its last tombstone, and gets no new one
}

func (p *partition) add(m search.Match, c cause) {
	if p.records == nil {
		p.records = map[kafka.Offset]found{}
	}
	if _, known := p.records[m.Offset]; !known {
		p.records[m.Offset] = found{m, c}
	}
}

// lacks reports whether an offset could not be read.
func (p *partition) lacks(offset kafka.Offset) bool {
	return slices.ContainsFunc(p.missing, func(m search.Missing) bool {
		return m.From <= offset && (offset < m.To || m.To < 0)
	})
}

// Gap is something that could not be searched.
type Gap struct {
	What   string
	Reason string
	// Failure means that Reason is a node's internal error, which may name files and objects.
	Failure bool
}

// finder is a plan in the making.
type finder struct {
	*Request
	s        *Service
	img      *metadata.Image
	deadline time.Time
	topics   map[string]*topic
	gaps     []Gap
	matching map[int]bool // the selectors with a match; see search.Match.Selectors
}

func (f *finder) find(ctx context.Context) error {
	if err := f.chooseTopics(); err != nil {
		return err
	}
	steps := []func(context.Context) error{f.findNamed, f.findMatches, f.findRows, f.findHistories, f.findTagged}
	for _, step := range steps {
		err := step(ctx)
		if errors.Is(err, search.ErrTooManyMatches) {
			return errTooMany
		}
		if err != nil {
			return err
		}
		if f.search().Time <= 0 {
			return kafka.ErrRequestTimedOut.With("nothing was erased: the search reached its time limit of %v", f.Time)
		}
	}
	return nil
}

func (f *finder) sorted() []*topic {
	return lists.Map(slices.Sorted(maps.Keys(f.topics)), func(name string) *topic { return f.topics[name] })
}

// chooseTopics refuses a topic that the request names and cannot erase from. Others become gaps.
func (f *finder) chooseTopics() error {
	for _, r := range f.Records {
		if _, err := f.addNamed(r.Topic); err != nil {
			return err
		}
	}
	for _, name := range f.Topics {
		t, err := f.addNamed(name)
		if err != nil {
			return err
		}
		t.searched = true
	}
	if !f.searches() || len(f.Topics) > 0 {
		return nil
	}
	hidden := 0
	for t := range f.img.Topics() {
		switch closed := f.refusal(t); {
		case t.Internal:
		case !f.User.May(acl.Describe, acl.Topic, t.Name):
			hidden++
		case !f.User.May(acl.Read, acl.Topic, t.Name):
			f.gaps = append(f.gaps, Gap{What: "topic " + t.Name, Reason: "that needs the permission READ"})
		case closed != nil:
			f.gaps = append(f.gaps, Gap{What: "topic " + t.Name, Reason: closed.Msg})
		default:
			f.add(t).searched = true
		}
	}
	if hidden > 0 {
		what := human.Count(hidden, "topic") + " that the user may not describe"
		f.gaps = append(f.gaps, Gap{What: what, Reason: "that needs the permission READ"})
	}
	return nil
}

// refusal returns why nobody can erase from a topic, or nil.
func (f *finder) refusal(t *metadata.Topic) *kafka.Error {
	if t.Internal {
		return kafka.ErrInvalidTopic.With("topic %s is internal, so its records cannot be erased", t.Name)
	}
	if l := f.img.LinkedTopic(t.ID); l != nil && l.State.Fed() {
		return kafka.ErrPolicyViolation.With("topic %s follows link %s; erase its records after the cutover",
			t.Name, l.Link)
	}
	return nil
}

func (f *finder) addNamed(name string) (*topic, error) {
	if err := kafka.CheckTopicName(name); err != nil {
		return nil, err
	}
	for _, o := range []acl.Operation{acl.Read, acl.Delete} {
		if err := f.User.Require(o, acl.Topic, name); err != nil {
			return nil, err
		}
	}
	t := f.img.Topic(name)
	if t == nil {
		return nil, kafka.ErrUnknownTopicOrPartition.With("there is no topic %s", name)
	}
	if err := f.refusal(t); err != nil {
		return nil, err
	}
	return f.add(t), nil
}

func (f *finder) add(t *metadata.Topic) *topic {
	if f.topics[t.Name] == nil {
		f.topics[t.Name] = f.topicOf(t)
	}
	return f.topics[t.Name]
}

// topicOf returns what has been found in a topic, which may be none of f.topics.
func (f *finder) topicOf(t *metadata.Topic) *topic {
	if known := f.topics[t.Name]; known != nil {
		return known
	}
	settings, _ := f.s.o.Config.Load().ResolveTopic(t.Config) // errors were reported when they were set
	return &topic{
		Topic: t, compacted: settings.CleanupPolicy.Compact, hasTable: settings.Table,
		parts: make([]partition, t.Partitions.Len()),
	}
}

// search returns a search of some topics, in the time that is left.
func (f *finder) search(topics ...*topic) *search.Search {
	a := &search.Search{Limit: metadata.ErasedRecordsMax, Decoders: f.Decoders}
	a.Time = f.deadline.Sub(f.s.o.Clock.Now()).Round(time.Millisecond)
	for _, t := range topics {
		a.Topics = append(a.Topics, search.Topic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.parts))})
	}
	return a
}

// keyed returns the IDs of the topics whose matches need their keys.
func keyed(topics ...*topic) (ids []kafka.TopicID) {
	for _, t := range topics {
		if t.compacted {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// findNamed reads the records at the request's positions. It fails unless each exists or was
// erased. The latter lets a user repeat a request that could not search everything.
func (f *finder) findNamed(ctx context.Context) error {
	offsets := map[string]map[int32][]kafka.Offset{}
	for _, r := range f.Records {
		if n := len(f.topics[r.Topic].parts); int(r.Partition) >= n {
			return kafka.ErrUnknownTopicOrPartition.With("topic %s has only the partitions 0 to %d", r.Topic, n-1)
		}
		if offsets[r.Topic] == nil {
			offsets[r.Topic] = map[int32][]kafka.Offset{}
		}
		offsets[r.Topic][r.Partition] = append(offsets[r.Topic][r.Partition], r.Offset)
	}
	for _, name := range slices.Sorted(maps.Keys(offsets)) {
		t := f.topics[name]
		all, err := f.readAt(ctx, t, &search.Selection{Fields: f.Fields, Keyed: keyed(t)}, offsets[name])
		if err != nil {
			return err
		}
		if err := incomplete(all); err != nil {
			return err
		}
		f.take(all, named)
	}
	for _, r := range f.Records {
		t := f.topics[r.Topic]
		_, exists := t.parts[r.Partition].records[r.Offset]
		if !exists && !f.img.Erased(t.TopicPartition(r.Partition)).Overlaps(r.Offset, r.Offset+1) {
			return kafka.ErrResourceNotFound.With("there is no record at %v; nothing was erased", r)
		}
		t.repeated = t.repeated || !exists
	}
	return nil
}

func (f *finder) readAt(
	ctx context.Context, t *topic, sel *search.Selection, offsets map[int32][]kafka.Offset,
) ([]search.Selected, error) {
	for partition := range offsets {
		offsets[partition] = lists.Set(offsets[partition])
	}
	return f.s.o.Search.SelectAt(ctx, f.search(t), sel, offsets)
}

// incomplete returns an error for the first range that could not be read.
func incomplete(all []search.Selected) error {
	for _, p := range all {
		for _, m := range p.Missing {
			m.Topic, m.Partition = p.Topic, p.ID.Partition
			return &search.IncompleteError{Missing: m}
		}
	}
	return nil
}

func (f *finder) take(all []search.Selected, c cause) {
	for _, selected := range all {
		t := f.topics[selected.Topic]
		p := &t.parts[selected.ID.Partition]
		p.end = max(p.end, selected.End)
		p.compacted = max(p.compacted, selected.Compacted)
		p.missing = append(p.missing, selected.Missing...)
		for _, m := range selected.Matches {
			p.add(m, c)
		}
	}
}

func (f *finder) searchedTopics() []*topic {
	return lists.Filter(f.sorted(), func(t *topic) bool { return t.searched })
}

func (f *finder) findMatches(ctx context.Context) error {
	topics := f.searchedTopics()
	if len(topics) == 0 {
		return nil
	}
	sel := &search.Selection{Keys: f.Keys, Fields: f.Fields, Keyed: keyed(topics...)}
	all, err := f.s.o.Search.Select(ctx, f.search(topics...), sel)
	f.take(all, matched)
	for _, selected := range all {
		f.topics[selected.Topic].undecodable += selected.Undecodable
		for i := range selected.Matches {
			f.noteSelectors(&selected.Matches[i])
		}
	}
	if err != nil {
		return err
	}
	return f.findOnFollowers(ctx, sel, all)
}

func (f *finder) noteSelectors(m *search.Match) {
	for _, i := range m.Selectors {
		f.matching[i] = true
	}
}

// findRows searches the tables, which keep rows after retention or compaction.
func (f *finder) findRows(ctx context.Context) error {
	if f.s.o.Tables == nil {
		return nil
	}
	for _, t := range f.searchedTopics() {
		rows, err := f.scanTable(ctx, t)
		if ctx.Err() != nil || errors.Is(err, search.ErrTooManyMatches) {
			return errors.Join(ctx.Err(), err)
		}
		if err != nil {
			f.gaps = append(f.gaps, Gap{What: "the table of " + t.Name, Reason: err.Error(), Failure: true})
		}
		if err := f.addRows(ctx, t, rows); err != nil {
			return err
		}
	}
	return nil
}

// position is that of a record within a topic.
type position struct {
	partition int32
	offset    kafka.Offset
}

// scanTable returns the matching rows that the search of the log has not found.
func (f *finder) scanTable(ctx context.Context, t *topic) (map[position]search.Match, error) {
	ctx, cancel := context.WithTimeout(ctx, f.search().Time)
	defer cancel()
	sel := &search.Selection{Keys: f.Keys, Fields: f.Fields, Keyed: []kafka.TopicID{t.ID}}
	sieve, err := f.s.o.Search.Sieve(ctx, t.ID, sel, f.Decoders)
	if err != nil {
		return nil, err
	}
	rows := map[position]search.Match{}
	scanned, err := f.s.o.Tables.ScanRows(ctx, t.Topic, func(r *table.Row) error {
		if r.Partition < 0 || int(r.Partition) >= len(t.parts) {
			return nil // the partition is newer than the search
		}
		p := &t.parts[r.Partition]
		if _, known := p.records[r.Offset]; known || r.Offset >= p.end {
			return nil
		}
		m, err := sieve.Match(&r.Record)
		if m != nil {
			rows[position{r.Partition, r.Offset}] = *m
			f.noteSelectors(m)
		}
		if len(rows) > metadata.ErasedRecordsMax {
			return search.ErrTooManyMatches
		}
		return err
	})
	t.hasTable = t.hasTable || scanned.Exists
	t.tagged = scanned.Tagged
	return rows, err
}

// addRows adds matching rows to the plan. An erasure takes an offset from the log and the table
// alike, so each is first looked up in the log. After an unclean election, a stranger's record can
// be there.
func (f *finder) addRows(ctx context.Context, t *topic, rows map[position]search.Match) error {
	if len(rows) == 0 {
		return nil
	}
	offsets := map[int32][]kafka.Offset{}
	for at := range rows {
		offsets[at.partition] = append(offsets[at.partition], at.offset)
	}
	all, err := f.readAt(ctx, t, &search.Selection{Keyed: []kafka.TopicID{t.ID}}, offsets)
	if err != nil {
		return err
	}
	for _, selected := range all {
		index := selected.ID.Partition
		p := &t.parts[index]
		p.missing = append(p.missing, selected.Missing...)
		for _, m := range selected.Matches {
			at := position{index, m.Offset}
			if row := rows[at]; row.Timestamp == m.Timestamp && bytes.Equal(row.Key, m.Key) {
				p.add(m, matched)
			} else {
				what := fmt.Sprintf("the row for %s/%d@%d in its table", t.Name, index, m.Offset)
				f.gaps = append(f.gaps, Gap{What: what, Reason: "it matches, but the log has another record there"})
			}
			delete(rows, at)
		}
	}
	for at, row := range rows {
		if p := &t.parts[at.partition]; !p.lacks(at.offset) {
			p.add(row, onlyInTable)
		}
	}
	return nil
}

// gapOf describes a range of a partition that could not be read.
func gapOf(topic string, partition int, m search.Missing) Gap {
	var what strings.Builder
	fmt.Fprintf(&what, "%s/%d", topic, partition)
	if m.From > 0 || m.To >= 0 {
		fmt.Fprintf(&what, " from offset %d", max(m.From, 0))
	}
	if m.To >= 0 {
		fmt.Fprintf(&what, " to %d", m.To-1)
	}
	return Gap{What: what.String(), Reason: m.Reason, Failure: m.Failure}
}
