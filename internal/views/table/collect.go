package table

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/peer"
	"chronik/internal/views/table/schema"
)

// exact reports whether columns may follow their fields, and change their types.
func (c *coordinator) exact() bool { return c.s.o.Metadata.Image().Has(compat.ExactColumns) }

// lane stands for one of the files that a leader builds for a commit. A leader has several lanes
// only for partitions that did not fit into its last files, so that this makes no small files.
type lane struct {
	leader kafka.BrokerID
	number int
}

func (l lane) compare(other lane) int {
	return cmp.Or(cmp.Compare(l.leader, other.leader), cmp.Compare(l.number, other.number))
}

// collect requests a file from the leaders of all partitions. If records need more columns, it adds
// them and asks again.
func (c *coordinator) collect(ctx context.Context) ([]*answer, *schema.Schema, error) {
	ctx, cancel := context.WithTimeout(ctx, collectMax)
	defer cancel()
	img := c.s.o.Metadata.Image()
	t := img.TopicByID(c.topic)
	if t == nil {
		return nil, nil, kafka.ErrUnknownTopicID
	}
	resolved, _ := c.s.o.Config.Load().ResolveTopic(t.Config)
	v := valuesOf(&resolved)
	open := map[lane][]span{}
	behind := map[kafka.BrokerID]int{}
	for i := range int32(t.Partitions.Len()) {
		epoch := c.epochs[i]
		from, known := c.next[i]
		if !known {
			from = kafka.NoOffset
		}
		l := lane{leader: t.Partitions.At(i).Leader}
		if atOnce := c.backlogs[i]; atOnce > 1 {
			l.number = behind[l.leader] % atOnce
			behind[l.leader]++
		}
		open[l] = append(open[l], span{Partition: i, From: from, Epoch: epoch})
	}
	q := request{Topic: c.topic.Hex(), Directory: c.dir, Schema: c.table.Meta.Schema(),
		Objects: v.Kind == config.TableJSON, Values: &v, Exact: c.exact(), Rewrites: c.rewrites()}
	for e := range img.PendingErasures() {
		q.Erasures = max(q.Erasures, e.Offset)
	}
	var err error
	if c.rules, err = v.rules(); err != nil {
		return nil, nil, err
	}
	columns, err := c.prepare(ctx, open, q)
	if err != nil {
		return nil, nil, err
	}
	complete, columns := c.askInRounds(ctx, open, q, columns)
	c.backlogs = backlogsOf(complete)
	return complete, columns, nil
}

// askInRounds returns an answer without misses for each lane, and the columns of their files.
func (c *coordinator) askInRounds(ctx context.Context, lanes map[lane][]span, q request,
	columns *schema.Schema) ([]*answer, *schema.Schema) {
	var complete []*answer
	open := maps.Clone(lanes)
	for round := 1; len(open) > 0; round++ {
		if q.Rewrites {
			columns = columns.BeginRewrites(c.rules)
		}
		// Each file must have a rewrite's new column, or incremental readers would miss values.
		if !slices.Equal(newColumns(columns), newColumns(q.Schema)) {
			complete, open = nil, maps.Clone(lanes)
		}
		q.Schema, q.Final = columns, round == schemaRounds
		misses := schema.Shape{Exact: q.Exact, Rewrites: q.Rewrites}
		for l, a := range c.askAll(ctx, open, q) {
			if a.Misses != nil {
				misses.Merge(a.Misses)
				continue
			}
			complete = append(complete, a)
			delete(open, l)
		}
		columns = columns.Evolve(&misses)
	}
	return complete, columns
}

// newColumns returns the IDs of the columns that rewrites are making.
func newColumns(s *schema.Schema) []int {
	return lists.Map(s.Rewritten().Rewrites, func(r schema.Rewrite) int { return r.New.ID })
}

// backlogsOf returns coordinator.backlogs.
func backlogsOf(answers []*answer) map[int32]int {
	backlogs := map[int32]int{}
	for _, a := range answers {
		for _, p := range a.Partitions {
			if p.From < p.End && p.Error == "" {
				backlogs[p.Partition] = a.AtOnce
			}
		}
	}
	return backlogs
}

// prepare returns the table's columns with those that it needs whatever its records are.
func (c *coordinator) prepare(ctx context.Context, open map[lane][]span, q request) (*schema.Schema, error) {
	columns := q.Schema
	if q.Values.Kind == config.TableJSON && q.Values.Schema != "" {
		return columns.Evolve(&schema.Shape{Stated: c.rules.Declared, Exact: q.Exact, Rewrites: q.Rewrites}), nil
	}
	if !q.Exact || q.Values.Kind == config.TableJSON || q.Values.Kind == config.TableBytes {
		return columns, nil
	}
	if columns.HasOrigin() {
		return c.recallSplits(ctx, open, q), nil
	}
	if len(columns.Columns()) > 0 {
		var err error
		if columns, err = c.recall(ctx, open, q); err != nil {
			return nil, err
		}
	}
	return columns.WithOrigin(), nil
}

// askAll sends the request to all leaders in parallel. The partitions of a leader that does not
// answer keep their offsets.
func (c *coordinator) askAll(ctx context.Context, partitions map[lane][]span, q request) map[lane]*answer {
	return peer.AskAll(partitions, func(l lane, spans []span) *answer {
		q := q
		q.Partitions = spans
		a, err := c.s.ask(ctx, l.leader, &q)
		if err == nil && a.File != nil {
			err = c.locate(ctx, a.File)
		}
		if err != nil {
			a = &answer{Partitions: slices.Clone(spans)}
			for i := range a.Partitions {
				a.Partitions[i].Error = err.Error()
			}
		}
		return a
	})
}
