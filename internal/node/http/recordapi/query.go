package recordapi

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record/decoder"
	"chronik/internal/base/units"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/records"
	"chronik/internal/node/records/export"
)

// The parameters of the routes that read records.
const (
	PageParameters   = "partition offset end_offset since until order cursor limit max_bytes timeout cut isolation key_decoder value_decoder"
	RecordParameters = "cut isolation key_decoder value_decoder"
	StreamParameters = "partition offset since cursor rate cut isolation format key_decoder value_decoder"
	ExportParameters = "partition offset end_offset since until read_to_end limit isolation format columns key_decoder value_decoder"
)

const (
	pageRecords, pageRecordsMax = 100, 10_000
	pageBytes, pageBytesMax     = 4 << 20, 16 << 20
	pageTime, pageTimeMax       = 10 * time.Second, time.Minute
)

// recordsQuery has the parameters of a request for records.
type recordsQuery struct {
	partitions        []int32 // empty for all
	offset, endOffset kafka.Offset
	since, until      int64
	order, cursor     string
	format            string
	columns           []export.Column
	limit, rate       int64 // 0 if not given
	maxBytes, cut     int
	timeout           time.Duration
	uncommitted       bool
	toEnd             bool
	decoders          decoder.Choice
}

func parseRecordsQuery(raw, parameters string, t *metadata.Topic, now time.Time) (*recordsQuery, error) {
	given, err := url.ParseQuery(raw) // URL.Query would silently drop malformed parameters
	if err != nil {
		return nil, web.RefuseField("query", "%v", err)
	}
	q := &recordsQuery{
		offset: records.Open, endOffset: records.Open, since: records.NoTime, until: records.NoTime,
		maxBytes: pageBytes, timeout: pageTime,
	}
	known := strings.Fields(parameters)
	for _, name := range slices.Sorted(maps.Keys(given)) {
		switch values := given[name]; {
		case !slices.Contains(known, name):
			return nil, web.RefuseField(name, "unknown parameter; want one of %s", strings.Join(known, ", "))
		case name == "partition":
			for text := range strings.SplitSeq(strings.Join(values, ","), ",") {
				p, err := partitionIn(t, text)
				if err != nil {
					return nil, err
				}
				q.partitions = append(q.partitions, p)
			}
		case len(values) > 1:
			return nil, web.RefuseField(name, "it is given %d times", len(values))
		default:
			if err := q.set(name, values[0], now); err != nil {
				return nil, web.RefuseField(name, "%v", err)
			}
		}
	}
	return q, q.check()
}

func (q *recordsQuery) set(name, value string, now time.Time) (err error) {
	var n int64
	switch name {
	case "offset":
		q.offset, err = parseOffset(value)
	case "end_offset":
		q.endOffset, err = parseOffset(value)
	case "since":
		q.since, err = parseLimit(value, now)
	case "until":
		q.until, err = parseLimit(value, now)
	case "read_to_end":
		q.toEnd, err = value == "true", wantOneOf(value, "true", "false")
	case "order":
		q.order, err = value, wantOneOf(value, "newest", "oldest")
	case "isolation":
		q.uncommitted, err = value == "read_uncommitted", wantOneOf(value, "read_committed", "read_uncommitted")
	case "key_decoder":
		q.decoders.Key, err = decoder.Parse(value)
	case "value_decoder":
		q.decoders.Value, err = decoder.Parse(value)
	case "cursor":
		q.cursor = value
	case "format":
		q.format = value
	case "columns":
		q.columns, err = export.ParseColumns(value)
	case "limit":
		q.limit, err = parseCount(value, math.MaxInt64)
	case "rate":
		q.rate, err = parseCount(value, math.MaxInt32)
	case "max_bytes":
		n, err = parseSize(value, pageBytesMax)
		q.maxBytes = int(n)
	case "cut":
		n, err = parseSize(value, math.MaxInt32)
		q.cut = int(n)
	case "timeout":
		if q.timeout, err = units.ParseDuration(value); err != nil || q.timeout <= 0 || q.timeout > pageTimeMax {
			return fmt.Errorf("want a duration of at most %v, such as 10s", pageTimeMax)
		}
	}
	return err
}

func (q *recordsQuery) check() error {
	switch {
	case q.offset != records.Open && q.since != records.NoTime:
		return web.RefuseField("since", "offset and since exclude each other")
	case q.endOffset != records.Open && q.until != records.NoTime:
		return web.RefuseField("until", "end_offset and until exclude each other")
	case q.endOffset != records.Open && q.endOffset < q.offset:
		return web.RefuseField("end_offset", "it is below offset")
	case q.since != records.NoTime && q.until != records.NoTime && q.until < q.since:
		return web.RefuseField("until", "want a time after since")
	}
	return nil
}

func (q *recordsQuery) hasStart() bool { return q.offset != records.Open || q.since != records.NoTime }

// rangeOf returns the range to read: the one in the cursor, or else the one that the other
// parameters describe.
func (q *recordsQuery) rangeOf(t *metadata.Topic, newest bool) (*records.Range, error) {
	count := int32(t.Partitions.Len())
	if q.cursor != "" {
		g, err := records.ParseCursor(q.cursor, t.ID, count)
		if err != nil {
			return nil, web.RefuseField("cursor", "%v", err)
		}
		return g, nil
	}
	g := &records.Range{Newest: newest, All: len(q.partitions) == 0, Since: q.since, Until: q.until}
	partitions := lists.Set(q.partitions)
	for p := int32(0); g.All && p < count; p++ {
		partitions = append(partitions, p)
	}
	for _, p := range partitions {
		g.Spans = append(g.Spans, records.Span{Partition: p, From: q.offset, To: q.endOffset})
	}
	// With an end offset, exclude partitions that are added later: the offset would not apply to
	// them.
	g.All = g.All && q.endOffset == records.Open
	return g, nil
}

// partitionIn parses the number of a partition that a topic has.
func partitionIn(t *metadata.Topic, text string) (int32, error) {
	p, err := strconv.ParseInt(strings.TrimSpace(text), 10, 32)
	if err != nil {
		return 0, web.RefuseField("partition", "%q is not a partition number", web.Clip(text))
	}
	if p < 0 || p >= int64(t.Partitions.Len()) {
		return 0, web.Refuse(http.StatusNotFound, kafka.ErrUnknownTopicOrPartition.With(
			"topic %s has no partition %d, only 0 to %d", t.Name, p, t.Partitions.Len()-1))
	}
	return int32(p), nil
}

// parseLimit parses since or until. The last millisecond of 1969 must not pass for no limit.
func parseLimit(text string, now time.Time) (int64, error) {
	ms, err := api.ParseTimestamp(text, now)
	if ms == records.NoTime {
		ms = 0
	}
	return ms, err
}

func parseOffset(text string) (kafka.Offset, error) {
	p, err := api.ParsePosition(text, time.Time{})
	if err != nil || p.Kind != api.AtOffset || p.N == math.MaxInt64 {
		return 0, errors.New("want an offset, a whole number of at least 0")
	}
	return kafka.Offset(p.N), nil
}

func parseSize(text string, most int64) (int64, error) {
	text, err := units.Bytes.Plain(text)
	if err != nil {
		return 0, err
	}
	return parseCount(text, most)
}

func parseCount(text string, most int64) (int64, error) {
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err != nil || n < 1:
		return 0, errors.New("want a whole number of at least 1")
	case n > most:
		return 0, fmt.Errorf("want 1 to %d", most)
	}
	return n, nil
}

func wantOneOf(value string, choices ...string) error {
	if !slices.Contains(choices, value) {
		return fmt.Errorf("want %s", strings.Join(choices, " or "))
	}
	return nil
}
