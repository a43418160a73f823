package search

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/views/search/query"
)

// An erasure needs the position of every record that its selectors match. That is a search with
// three differences. It compares keys exactly, where the query key=a also matches ["a","b"]. It
// reads aborted records, and those behind an open transaction, since their bytes are stored too.
// And leaders answer with a [Match] for each record, instead of its content.

// SelectorsMax is the number of keys and fields that one selection may have.
const SelectorsMax = 100

// transactionWait is how long a selection waits for an open transaction with a match. Producers
// abort after a minute by default.
const transactionWait = 90 * time.Second

// ErrTooManyMatches is returned if a selection has more matches than its limit, or than fit into
// memory.
var ErrTooManyMatches = errors.New("too many records match")

// Selection selects the records that have one of its keys or fields.
type Selection struct {
	Keys   []*Key   `json:"keys,omitempty"`
	Fields []string `json:"fields,omitempty"` // see [FieldQueries]
	// Stored are keys as compaction compares them, by their bytes. They exclude Keys and Fields.
	Stored [][]byte `json:"stored,omitempty"`
	// Keyed are the topics whose matches have their keys.
	Keyed []kafka.TopicID `json:"keyed,omitempty"`
}

// Match is a selected record.
type Match struct {
	Offset    kafka.Offset      `json:"offset"`
	Epoch     kafka.LeaderEpoch `json:"epoch"` // of its batch
	Timestamp int64             `json:"timestamp"`
	Aborted   bool              `json:"aborted,omitempty"`
	Sample    *Record           `json:"sample,omitempty"` // shortened; only the first matches have one
	// Selectors are those that match, as indexes into Selection.Keys followed by Selection.Fields.
	Selectors []int `json:"selectors,omitempty"`
	// Undecodable means that a Select with these fields counts it in Selected.Undecodable.
	Undecodable bool `json:"undecodable,omitempty"`

	// These are set for the topics in Selection.Keyed.
	Key       []byte `json:"key,omitzero"`
	KeySchema []byte `json:"key_schema,omitempty"` // the header that names the key's schema
	ByKey     bool   `json:"by_key,omitempty"`     // every record with this key is a match
	Deletes   bool   `json:"deletes,omitempty"`    // the value is null
	Annotated bool   `json:"annotated,omitempty"`  // it has headers besides KeySchema
}

func (m *Match) size() int {
	n := 80 + 8*len(m.Selectors) + len(m.Key) + len(m.KeySchema)
	if m.Sample != nil {
		n += m.Sample.size()
	}
	return n
}

// Selected is what a selection has found in one partition.
type Selected struct {
	Topic       string
	ID          kafka.TopicPartition
	Start       kafka.Offset // -1 if unknown
	End         kafka.Offset // the records from this offset on were written after the search began
	Matches     []Match      // in the order of their offsets
	Missing     []Missing
	Undecodable int64 // records in which the selection's fields could not be looked up
	// Below Compacted, the leader's log may lack values that other replicas still have.
	Compacted kafka.Offset
}

// FieldQueries returns Selection.Fields for selectors of the form NAME=VALUE. Its errors do not
// repeat the values.
func FieldQueries(selectors []string) ([]string, error) {
	var terms []string
	for _, selector := range selectors {
		term, err := query.Equality(selector)
		if err != nil {
			return nil, err
		}
		terms = append(terms, term)
	}
	if query.CheckLength(anyOf(terms)) != nil {
		return nil, fmt.Errorf("together they are longer than %d bytes; use several erasures", query.LengthMax)
	}
	return terms, nil
}

func anyOf(terms []string) string { return strings.Join(terms, " OR ") }

// queryOf returns a query that matches at least the records of a selection, so that the index and
// the search of raw bytes apply. It is empty if there is no such query.
func (s *Service) queryOf(sel *Selection, with Decoders) string {
	var terms []string
	for _, k := range sel.Keys {
		terms = append(terms, s.queryFor(k, with))
	}
	if slices.Contains(terms, "") {
		return ""
	}
	q := anyOf(append(terms, sel.Fields...))
	if _, err := query.Parse(q, with); err != nil { // too long
		return ""
	}
	return q
}

// Select finds the records of a selection in all partitions of a.Topics, up to their high
// watermarks. Of a's other fields, it uses only Limit, Time and Decoders. Ranges that cannot be
// read are in the result. Apart from the errors of Search, it returns [ErrTooManyMatches], and
// an *[IncompleteError] if the time is up or an open transaction with a match does not end.
func (s *Service) Select(ctx context.Context, a *Search, sel *Selection) ([]Selected, error) {
	r := s.newRunning(a)
	r.Query = s.queryOf(sel, a.Decoders)
	return r.selectAll(ctx, sel)
}

// SelectAt is like Select, for the records at sorted offsets of one topic, whether they match sel
// or not.
func (s *Service) SelectAt(
	ctx context.Context, a *Search, sel *Selection, offsets map[int32][]kafka.Offset,
) ([]Selected, error) {
	r := s.newRunning(a)
	r.picks = offsets
	r.parts = slices.DeleteFunc(r.parts, func(p *partition) bool { return len(offsets[p.left.Partition]) == 0 })
	return r.selectAll(ctx, sel)
}

// SelectHistories is like Select, for the records of one topic whose keys are exactly these bytes.
// It searches the partitions in ends, up to those offsets.
func (s *Service) SelectHistories(
	ctx context.Context, a *Search, keys [][]byte, ends map[int32]kafka.Offset,
) ([]Selected, error) {
	r := s.newRunning(a)
	r.parts = slices.DeleteFunc(r.parts, func(p *partition) bool { return ends[p.left.Partition] <= 0 })
	for _, p := range r.parts {
		p.left.To = ends[p.left.Partition]
	}
	return r.selectAll(ctx, &Selection{Stored: keys, Keyed: []kafka.TopicID{a.Topics[0].ID}})
}

func (r *running) selectAll(ctx context.Context, sel *Selection) ([]Selected, error) {
	ctx, leave, err := r.s.admit(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	r.selection = sel
	r.exact = true
	r.Oldest = true
	r.Since, r.Until = NoTime, endOfTime
	if err := r.run(ctx, r.checkSelected); err != nil {
		return nil, err
	}
	var all []Selected
	for _, p := range r.parts {
		found := Selected{Topic: p.topic, ID: p.left.id(), End: p.to, Matches: p.matches, Missing: joined(p.missing)}
		found.Start = p.from
		found.Compacted = p.compacted
		if len(sel.Fields) > 0 {
			found.Undecodable = p.undecodable
		}
		all = append(all, found)
	}
	return all, nil
}

// checkSelected ends a selection that has reached a limit.
func (r *running) checkSelected() error {
	now := r.s.o.Clock.Now()
	count, size := 0, 0
	for _, p := range r.parts {
		count += len(p.matches)
		size += p.matchBytes
	}
	if count > r.Limit || size > r.s.resultBytes {
		return ErrTooManyMatches
	}
	late := now.Sub(r.start) >= r.Time
	for _, p := range r.parts {
		m := Missing{Topic: p.topic, Partition: p.left.Partition, From: p.left.From, To: p.left.To}
		switch {
		case p.done:
			continue
		case !p.waitsSince.IsZero() && (late || now.Sub(p.waitsSince) >= transactionWait):
			m.Reason = "a matching record waits for the end of an open transaction; see `chronik txn list`"
		case late:
			m.Reason = fmt.Sprintf("the search reached its time limit of %v", r.Time)
		default:
			continue
		}
		return &IncompleteError{m}
	}
	return nil
}

// takeMatches adds a leader's matches to the partition's state.
func (p *partition) takeMatches(a *PartAnswer, now time.Time) {
	p.compacted = max(p.compacted, a.Compacted)
	for _, m := range a.Matches {
		if len(p.matches) >= SamplesMax {
			m.Sample = nil
		}
		p.matches = append(p.matches, m)
		p.matchBytes += m.size()
	}
	if !a.Waits || len(a.Matches) > 0 {
		p.waitsSince = time.Time{}
	}
	if a.Waits && p.waitsSince.IsZero() {
		p.waitsSince = now
	}
}
