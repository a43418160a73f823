package query

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// Query is a parsed query. It is immutable.
type Query struct {
	root    condition // nil matches all records
	needles []clause
	leads   []byte // see hidingLeads
	// fieldsOnly is set if the words of records are not needed.
	fieldsOnly bool
	hints      []string
}

func newQuery(root condition) *Query {
	return &Query{root: root, needles: chosen(root.needles()), fieldsOnly: root.fieldsOnly()}
}

// Matches reports whether a record of a partition matches. words are its words.
func (q *Query) Matches(words *text.Splitter, partition int32) bool {
	return q.root == nil || q.root.matches(words, partition)
}

// Expression returns the query in the form that a partition's index evaluates. It is index.None if
// no record of the partition can match.
func (q *Query) Expression(partition int32) index.Expression {
	if q.root == nil {
		return index.Every
	}
	return q.root.expression(partition)
}

// Scanner finds the records of batches that match a query. It reuses its memory and is not safe for
// concurrent use.
type Scanner struct {
	Query     *Query
	Partition int32

	words  text.Splitter
	view   record.View
	next   []int // positions of the needles of the first clause
	hidden int   // position of the next character that may hide a needle
}

// Scan calls visit for the matching records of a batch with offsets in [from, to), in order. data
// are its decompressed records. The record is valid during the call. Errors are those of
// Batch.Views.
//
// Most batches and records are excluded by the query's needles.
func (s *Scanner) Scan(b record.Batch, data []byte, from, to kafka.Offset, visit func(*record.View)) error {
	needles := s.Query.needles
	s.words.FieldsOnly = s.Query.fieldsOnly || s.Query.root == nil
	first, last := 0, len(data)
	if b.BaseOffset() < from || b.LastOffset() >= to {
		var err error
		if first, last, err = s.bounds(b, data, from, to); err != nil {
			return err
		}
	}
	at := first // no record that ends before this position matches
	if len(needles) > 0 {
		s.next, s.hidden = s.next[:0], -1
		for range needles[0] {
			s.next = append(s.next, -1)
		}
		at = s.seek(data[:last], first)
	}
	c := b.Cursor(data)
	for at < last && c.Next() {
		if c.End <= at {
			continue
		}
		if at = c.End; len(needles) > 0 {
			hides := s.hidden < c.End
			if at = s.seek(data[:last], c.End); !hides && !allIn(data[c.Begin:c.End], needles[1:]) {
				continue
			}
		}
		if !c.View(&s.view) {
			break
		}
		if s.words.Split(&s.view); s.Query.Matches(&s.words, s.Partition) {
			visit(&s.view)
		}
	}
	return c.Err
}

// Matches reports whether a single record matches.
func (s *Scanner) Matches(v *record.View) bool {
	s.words.FieldsOnly = s.Query.fieldsOnly || s.Query.root == nil
	s.words.Split(v)
	return s.Query.Matches(&s.words, s.Partition)
}

// seek returns the first position at or after from that has a needle of the first clause, or a
// character that may hide one; the length of data if there is none. from must not decrease between
// calls.
func (s *Scanner) seek(data []byte, from int) int {
	if s.hidden < from {
		s.hidden = from + beforeHidden(data[from:], s.Query.leads)
	}
	first := s.hidden
	needles := s.Query.needles[0]
	for i := range needles {
		if s.next[i] < from {
			s.next[i] = len(data)
			if at := needles[i].in(data[from:]); at >= 0 {
				s.next[i] = from + at
			}
		}
		first = min(first, s.next[i])
	}
	return first
}

// bounds returns the positions of the records in [from, to).
func (s *Scanner) bounds(b record.Batch, data []byte, from, to kafka.Offset) (first, last int, err error) {
	c := b.Cursor(data)
	for c.Next() && c.View(&s.view) && s.view.Offset < to {
		if last = c.End; s.view.Offset < from {
			first = c.End
		}
	}
	return first, last, c.Err
}
