package console

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"chronik/internal/node/http/api"
)

const (
	// traceRows is the number of records on a page of a trace.
	traceRows = 100
	// traceAhead is how many records a page asks for at first. Most traces have fewer, and then
	// take one request.
	traceAhead = 1000
	// traceRequestsMax limits the requests of one page.
	traceRequestsMax = 8
)

func tracePage(r *request) (*page, error) {
	view := struct {
		*recordList
		Key, Query, Since, Until string
		Asked                    bool
		Erase                    *eraseOffer // nil if the visitor may not erase
	}{
		recordList: newRecordList(r), Key: r.param("key"), Query: r.param("q"),
		Since: r.when("since"), Until: r.when("until"),
	}
	view.ShowTopic = true
	p := &page{
		Title: "Trace", Template: "trace", Data: &view,
		Subtitle: "Follow a key through all topics that you may read, the oldest record first.",
	}
	query := view.Query
	if view.Key != "" {
		query = "key=" + quoteQuery(view.Key)
		if view.Query != "" {
			query += " AND (" + view.Query + ")"
		}
	}
	if view.Asked = query != ""; !view.Asked {
		return p, nil
	}
	view.Err = view.trace(r, href(v1("trace"), "query", query, "since", view.Since, "until", view.Until))
	view.Err = labelled(view.Err, map[string]string{"query": "Query", "since": "Since", "until": "Before"})
	if view.open(r, inTraceRoom); view.Err != nil {
		p.Status = statusOf(view.Err)
	} else {
		p.Command = searchCommand("trace", append(timeFlags(view.Since, view.Until), view.Look.flags(view.Rows...)...), query)
	}
	if view.Err == nil && r.may("erase") {
		view.Erase = offerErasure(view.Key, view.Query, view.Since+view.Until != "", view.recordList)
	}
	return p, nil
}

// traceCursor is where a page of a trace begins.
type traceCursor struct {
	since int64 // in milliseconds since 1970; 0 for the start of the trace
	skip  int   // the number of records from since on that earlier pages have
}

func (c traceCursor) String() string { return fmt.Sprintf("%d.%d", c.since, c.skip) }

// after returns the cursor that follows some records, which are all those from c.since on.
func (c traceCursor) after(passed []api.FoundRecord) traceCursor {
	last := passed[len(passed)-1].Timestamp
	if !isBound(last) {
		return traceCursor{c.since, len(passed)}
	}
	first := slices.IndexFunc(passed, func(f api.FoundRecord) bool { return f.Timestamp == last })
	return traceCursor{last, len(passed) - first}
}

// isBound reports whether /v1 takes a timestamp, and the next one, as the bound of a range.
func isBound(ms int64) bool {
	const endOf9999 = 253_402_300_799_999
	return ms > 0 && ms < endOf9999
}

// trace fills the list with the page of a trace that the parameter "after" selects.
func (l *recordList) trace(r *request, path string) error {
	t := &tracer{r: r, path: l.Look.decoding(path)}
	if given := r.param("after"); given != "" {
		if _, err := fmt.Sscanf(given, "%d.%d", &t.since, &t.skip); err != nil || t.skip < 0 || t.skip > foundMax {
			return badField("after", "want the value from a link to the next page")
		}
		l.Pager.First = r.with("after", "", "open", "")
	}
	got, err := t.earliest(math.MaxInt64)
	if err != nil {
		return err
	}
	if t.unsure {
		l.note("Too many records are out of time order in their partitions, so older ones may be left out: narrow the times")
	}
	end, next := min(t.skip+traceRows, len(got.Records)), ""
	if end > t.skip && (got.More || end < len(got.Records)) {
		next = r.with("after", t.after(got.Records[:end]), "open", "")
	}
	got.Records = got.Records[min(t.skip, end):end]
	l.show(got, next)
	return nil
}

// tracer finds the records of one page of a trace.
type tracer struct {
	traceCursor
	r        *request
	path     string
	requests int
	unsure   bool // the result may lack records that belong into it
}

// earliest returns the oldest records before a time, sorted by their timestamps. They fill the
// page, unless there are no more.
//
// /v1 keeps the order of each partition. If that has the timestamps 10, 30, 40, 20, a limit of 3
// cuts off the 20. For a page of two records, earliest therefore asks again for those up to 30,
// until a result is complete.
func (t *tracer) earliest(until int64) (*api.SearchView, error) {
	got, err := t.ask(until)
	if err != nil || !got.More || len(got.Records) == 0 {
		return got, err
	}
	edge := got.Records[min(t.skip+traceRows, len(got.Records))-1].Timestamp
	// If the range ends with the edge already, that one millisecond has too many records. /v1 has
	// then returned the first of them, and only the time before it is left to ask for.
	crowded := edge+1 == until
	if crowded && edge == t.since {
		return got, nil
	}
	if t.unsure = t.requests == traceRequestsMax || !isBound(edge); t.unsure {
		return got, nil
	}
	narrowed, err := t.earliest(min(edge+1, until-1))
	if err != nil {
		return nil, err
	}
	if crowded && !narrowed.More {
		first := slices.IndexFunc(got.Records, func(f api.FoundRecord) bool { return f.Timestamp == edge })
		narrowed.Records = append(narrowed.Records, got.Records[first:]...)
	}
	narrowed.More = true
	return narrowed, nil
}

// ask makes one request, and sorts its records.
func (t *tracer) ask(until int64) (*api.SearchView, error) {
	path := href(t.path, "limit", min(t.skip+traceAhead, foundMax))
	if t.since != 0 {
		path = href(path, "since", api.TimeText(t.since))
	}
	if until != math.MaxInt64 {
		path = href(path, "until", api.TimeText(until), "limit", foundMax)
	}
	t.requests++
	got := new(api.SearchView)
	err := t.r.get(path, got)
	// Records of the same millisecond stay in the order of /v1, whose limit cuts off the last ones.
	slices.SortStableFunc(got.Records, func(a, b api.FoundRecord) int {
		return cmp.Or(cmp.Compare(a.Timestamp, b.Timestamp), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return got, err
}

// traceOf returns the URL of the trace of a record's key; "" if no query can name the key.
func traceOf(r *api.Record, key shown, l look) string {
	const keyMax = 1024
	switch {
	case key.Decoder != "":
		return href("trace", "key", key.Text, "key_decoder", l.Key)
	case key.Partial || key.Size > keyMax:
	case key.Type == api.TypeSchema:
		if query := schemaKeyQuery(key.Text); query != "" {
			return href("trace", "q", query, "key_decoder", l.Key)
		}
	case r.Key != nil && *r.Key != "":
		return href("trace", "key", *r.Key)
	}
	return ""
}

// schemaKeyQuery returns the query for a key that a schema has decoded to JSON: a condition for
// each of its fields. Other topics may have the same key with another schema ID, and so other
// bytes.
func schemaKeyQuery(text string) string {
	var conditions []string
	for line := range jsonLines(text) {
		line.offer("key", true)
		condition := line.Filter
		if line.Class() != "" && !slices.ContainsFunc(line.path, func(name string) bool { return !mayBeType(name) }) {
			// The key may be one value, perhaps in the branch of a union, which queries do not see.
			whole := equalQuery("key", unquoteJSON(line.Text))
			if condition = cmp.Or(condition, whole); condition != whole && whole != "" {
				condition = "(" + whole + " OR " + condition + ")"
			}
		}
		if condition != "" {
			conditions = append(conditions, condition)
		}
	}
	return strings.Join(conditions, " AND ")
}
