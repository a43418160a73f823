package cutover

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/contain"
	"chronik/internal/base/record"
	"chronik/internal/remote/link/compare"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

const (
	// ageMargin is how much older a record is assumed to be by the time that it is sent.
	ageMargin = time.Minute
	// batchOverhead is an upper bound of what a batch adds to the size of its only record.
	batchOverhead = 128
)

// limit is a setting of a topic at the source. Its value is MaxInt64 if nothing is limited.
type limit struct {
	name  string
	value int64
}

func (l limit) String() string { return fmt.Sprintf("%s=%d", l.name, l.value) }

// limitOf returns the first of several settings that sets a limit.
func limitOf(config map[string]string, names ...string) limit {
	for _, name := range names {
		if n, err := strconv.ParseInt(config[name], 10, 64); err == nil && n >= 0 && n < math.MaxInt64 {
			return limit{name, n}
		}
	}
	return limit{value: math.MaxInt64}
}

// limits are the conditions under which a topic at the source accepts and keeps a record.
type limits struct {
	size, before, after, retention limit
	needsKey                       bool
	decompresses                   bool     // size also applies to the uncompressed batch
	validation                     []string // the settings that turn on schema validation
}

func limitsOf(config map[string]string) limits {
	const difference = "message.timestamp.difference.max.ms" // the only such limit before Kafka 3.6
	none := limitOf(nil)
	l := limits{
		size: limitOf(config, sizeKey), before: none, after: none, retention: none,
		needsKey:     strings.Contains(config["cleanup.policy"], "compact"),
		decompresses: config["compression.type"] == "uncompressed",
	}
	if segment := limitOf(config, "segment.bytes"); segment.value < l.size.value {
		l.size = segment
	}
	for _, name := range []string{
		"confluent.key.schema.validation", "confluent.value.schema.validation",
		"redpanda.key.schema.id.validation", "redpanda.value.schema.id.validation",
	} {
		if config[name] == "true" {
			l.validation = append(l.validation, name)
		}
	}
	if config["message.timestamp.type"] == "LogAppendTime" {
		return l
	}
	l.before = limitOf(config, "message.timestamp.before.max.ms", difference)
	l.after = limitOf(config, "message.timestamp.after.max.ms", difference)
	if strings.Contains(config["cleanup.policy"], "delete") {
		l.retention = limitOf(config, "retention.ms")
	}
	return l
}

// exceedsSize reports whether the cursor's record is too large even in a batch of its own.
func (l *limits) exceedsSize(c *compare.Cursor) (bool, error) {
	if int64(c.Records.End-c.Records.Begin+batchOverhead) <= l.size.value {
		return false, nil
	}
	var headers []record.Header
	for name, value := range c.Headers() {
		headers = append(headers, record.Header{Key: string(name), Value: value})
	}
	b := record.NewBuilder()
	if !l.decompresses {
		b.Codec = c.Batch.Codec()
	}
	b.Add(c.Timestamp, c.Key, c.Value, headers...)
	batch, err := b.AppendTo(nil, c.Side.Cluster.Codecs)
	return int64(len(batch)) > l.size.value, err
}

// checkRecords reads the records that a move back would send, and refuses it if the source would
// refuse one. Otherwise the move would stop halfway, with neither cluster accepting writes.
func (c *steps) checkRecords(status *target.Status, catalog *source.Catalog, topics []target.Topic) error {
	for _, n := range target.PartitionsOf(topics...) {
		if _, ok := status.Partitions[n]; !ok {
			return fmt.Errorf("the leader of %s has not responded", n)
		}
	}
	return c.await(c.jobKey(fmt.Sprint("limits ", c.Force), topics...), func(ctx context.Context, own *steps, j *job) error {
		all, err := own.senders(ctx, j, status, catalog, topics)
		if err != nil {
			return err
		}
		found := make([][]string, len(all))
		group, reading := errgroup.WithContext(ctx)
		group.SetLimit(partitionsAtOnce)
		for i, d := range all {
			d.own.To = status.Partitions[d.own.Name].LastStable
			group.Go(contain.Func(func() (err error) {
				found[i], err = d.rehearse(reading)
				d.own, d.sent = compare.Cursor{}, compare.Cursor{} // frees their buffers
				return err
			}))
		}
		if err := group.Wait(); err != nil {
			return err
		}
		for _, d := range all {
			own.Warnings = append(own.Warnings, d.warnings...)
		}
		refused := slices.Concat(found...)
		if len(refused) == 0 {
			return nil
		}
		return own.unlessForced("the source would refuse records until you change the topics' settings there: " + finding.Some(refused))
	})
}

// rehearse describes, for each limit of the source, the first unsent record that breaks it.
func (d *sender) rehearse(ctx context.Context) (refused []string, err error) {
	defer compare.Pair(&d.own, &d.sent)()
	if err := d.next(ctx); err != nil {
		return nil, err
	}
	if d.resumes {
		if err := d.skipSent(ctx); err != nil {
			return nil, err
		}
	}
	l := &d.limits
	if d.own.OK && l.validation != nil {
		d.warn("the source refuses records whose schemas its registry lacks (%s), which cannot be checked from here", strings.Join(l.validation, ", "))
	}
	problems := [...]string{
		"is too large for " + l.size.String(),
		"has no key, which cleanup.policy=compact requires",
		"is too old, or will be in a minute, for " + l.before.String(),
		"is too far in the future for " + l.after.String(),
	}
	now := d.own.Side.Cluster.Clock.Now().UnixMilli()
	expires := false
	for d.own.OK {
		large, err := l.exceedsSize(&d.own)
		if err != nil {
			return nil, err
		}
		timed := d.own.Timestamp != record.NoTimestamp
		age := now - d.own.Timestamp
		for i, broken := range [len(problems)]bool{
			large,
			l.needsKey && d.own.Key == nil,
			timed && age+ageMargin.Milliseconds() > l.before.value,
			timed && -age > l.after.value,
		} {
			if broken && problems[i] != "" {
				refused = append(refused, fmt.Sprintf("%s offset %d %s", d.own.Name, d.own.Offset, problems[i]))
				problems[i] = ""
			}
		}
		if timed && age > l.retention.value && !expires {
			expires = true
			d.warn("offset %d is older than %v at the source, which may soon delete it", d.own.Offset, l.retention)
		}
		if err := d.next(ctx); err != nil {
			return nil, err
		}
	}
	return refused, nil
}
