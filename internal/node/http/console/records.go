package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/node/http/api"
)

func recordRoutes() []route {
	return []route{
		{path: "records", section: "topics", page: recordsPage, needs: needs{"GET /v1/topics/{topic}/records"}, instead: "topic"},
		{path: "records-live", section: "topics", raw: liveRecords, needs: needs{"GET /v1/topics/{topic}/records"}},
		{path: "records-export", section: "topics", raw: exportRecords, needs: needs{"GET /v1/topics/{topic}/records"}},
		{path: "records-copy", section: "topics", action: copyRecords, needs: needs{"POST /v1/topics/{topic}/copy"}},
		{path: "record", section: "topics", page: recordPage, needs: needs{"GET /v1/topics/{topic}/records"}},
		{path: "record-download", section: "topics", raw: downloadPart, needs: needs{"GET /v1/topics/{topic}/records"}},
		{path: "latest", section: "topics", page: latestPage, needs: needs{"GET /v1/topics/{topic}/latest"}},
		{path: "trace", section: "trace", page: tracePage, needs: needs{"GET /v1/trace"}},
		{path: "record-row", section: "topics", page: openedRowPage, needs: needs{"GET /v1/topics/{topic}/records"}},
		{path: "records-refine", section: "topics", raw: refineList, needs: needs{"GET /v1/topics/{topic}/records"}},
		{
			path: "record-again", section: "topics", action: produceAgain,
			needs: needs{"GET /v1/topics/{topic}/records", "POST /v1/topics/{topic}/records"},
		},
	}
}

const (
	// liveRate is the number of records per second that a live list gets; a person could not read
	// more.
	liveRate = 100
	// coveredMax is the number of partitions whose offsets or problems a page lists.
	coveredMax = 50
)

// recordFilter is the toolbar of a list of records.
type recordFilter struct {
	Topic, Query, Partition string
	From, Before            string // an offset or a time
	Uncommitted, Live       bool
}

func filterOf(r *request) recordFilter {
	from := r.when("from")
	if from == "start" {
		from = "0"
	}
	return recordFilter{
		Topic: r.param("topic"), Query: r.param("q"), Partition: trimmed(r.param("partition")), From: from,
		Before: r.when("before"), Uncommitted: r.param("uncommitted") == "true", Live: r.param("live") == "true",
	}
}

// toolbarLabels maps the parameters of /v1 to the labels of the corresponding toolbar fields.
var toolbarLabels = map[string]string{
	"offset": "From", "since": "From", "end_offset": "Before", "until": "Before", "query": "Search",
	"partition": "Partitions", "group_by": "Most frequent values of",
}

// path returns a path of /v1 below the topic, with the filter's parameters.
func (f recordFilter) path(last string) string {
	from, before, isolation := "since", "until", ""
	if isOffset(f.From) {
		from = "offset"
	}
	if isOffset(f.Before) {
		before = "end_offset"
	}
	if f.Uncommitted {
		isolation = "read_uncommitted"
	}
	return href(v1("topics", f.Topic, last),
		"partition", f.Partition, from, f.From, before, f.Before, "isolation", isolation)
}

// command returns the command that prints the same records; "" if there is none.
func (f recordFilter) command(more ...string) string {
	var flags []string
	switch {
	case f.Before != "":
		return ""
	case f.From == "0":
		flags = []string{"--from", "start"}
	case isOffset(f.From):
		flags = []string{"--from", f.From}
	case f.From != "":
		flags = []string{"--from", "@" + commandTime(f.From)}
	case !f.Live:
		flags = []string{fmt.Sprint("--from=", -pageRows)}
	}
	if f.Partition != "" {
		flags = append(flags, "--partition", strings.ReplaceAll(f.Partition, " ", ""))
	}
	if f.Uncommitted {
		flags = append(flags, "--isolation", "uncommitted")
	}
	return commandOn("consume", f.Topic, slices.Concat(flags, more, []string{"--format", "json"})...)
}

// recordList is the data of the templates of a list of records.
type recordList struct {
	Filter    recordFilter
	Modes     []anchor
	Exports   []anchor
	Copy      string // the URL of the action that copies records
	Stream    string // the URL of the live rows
	Awaited   string // an ID for the partitions that a live list lacks; "" if it lacks none
	Err       error  // why the records cannot be listed
	Rows      []recordRow
	ShowTopic bool
	Notices   []string
	Covered   []api.PartitionRead
	Unlisted  int // number of partitions that Covered leaves out
	Empty     empty
	Pager     pager

	Counts    *recordCounts // nil if nothing was counted
	CountKeep url.Values    // the hidden fields of the form that counts; nil for no form

	Look    look
	Columns []anchor    // the added columns, each with the URL that removes it
	Keep    url.Values  // the page's parameters, except those in Look
	Opened  *openRecord // the opened record, if its row is no longer on the page
}

// newRecordList returns an empty list with the look of a request.
func newRecordList(r *request) *recordList {
	look, err := lookOf(r)
	plain := r.with("key_decoder", "", "value_decoder", "", "columns", "", "add", "", "open", "")
	l := &recordList{Look: look, Keep: paramsOf(plain)}
	if err != nil {
		l.note("%v", err)
	}
	for i, name := range look.Columns {
		others := look
		others.Columns = slices.Delete(slices.Clone(look.Columns), i, i+1)
		l.Columns = append(l.Columns, anchor{Label: name, URL: others.on(plain)})
	}
	return l
}

// open opens the row that the request names, if any. Only a browser without scripts asks for that.
func (l *recordList) open(r *request, room int) {
	if r.param("open") == "" || l.Err != nil {
		return
	}
	l.Opened = openInList(r, room)
	if i := slices.IndexFunc(l.Rows, func(row recordRow) bool { return row.Place() == r.param("open") }); i >= 0 {
		l.Rows[i].Opened, l.Opened = l.Opened, nil
	}
}

func recordsPage(r *request) (*page, error) {
	f := filterOf(r)
	view := newRecordList(r)
	view.Filter = f
	p := topicFrame(r, f.Topic, "records", view)
	start := view.Look.on(href("records", "topic", f.Topic, "partition", f.Partition, "uncommitted", r.param("uncommitted")))
	view.Modes = []anchor{
		{Label: "Newest", URL: href(start, "q", f.Query), Current: f.From == "" && !f.Live},
		{Label: "Oldest", URL: href(start, "q", f.Query, "from", 0), Current: f.From != "" && !f.Live},
		{Label: "Live", URL: href(start, "live", true), Current: f.Live},
	}
	switch {
	case f.Live && f.Query+f.From+f.Before != "":
		view.Err = statusError(http.StatusBadRequest, "a live list has neither a query nor a range")
	case f.Query != "":
		p.Command, view.Err = view.search(r)
	default:
		view.Err = view.read(r)
		p.Command = f.command(view.Look.flags(view.Rows...)...)
	}
	if view.Err == nil && !f.Live {
		view.count(r)
	}
	view.open(r, inListRoom)
	// After a mistake in the toolbar, such as a partition that does not exist, keep showing the
	// toolbar instead of the error page.
	if api.Status(view.Err) == http.StatusNotFound && f.Partition == "" {
		return nil, view.Err
	}
	view.Err = labelled(view.Err, toolbarLabels)
	if view.Counts != nil {
		view.Counts.Err = labelled(view.Counts.Err, toolbarLabels)
	}
	if view.Err != nil {
		p.Status, p.Command = statusOf(view.Err), ""
	}
	if f.Live && p.Status >= http.StatusInternalServerError {
		view.Awaited = "missing-all"
	}
	return p, nil
}

// read fills the list with a page of /v1.
func (l *recordList) read(r *request) error {
	f, cursor := l.Filter, r.param("cursor")
	var got api.RecordsView
	if err := r.get(href(l.Look.asking(f.path("records")), "cursor", cursor, "limit", pageRows, "cut", l.Look.cut()), &got); err != nil {
		return err
	}
	if err := checkBefore(f.Before, got.Partitions); err != nil && cursor == "" {
		return err
	}
	for i := range got.Records {
		l.Rows = append(l.Rows, l.Look.row(&got.Records[i], f.Uncommitted, rowRoom))
	}
	l.describe(&got, cursor != "")
	l.Exports = exportsOf(r, l.Look)
	if f.Live {
		l.Stream = l.Look.on(href("records-live", "topic", f.Topic, "uncommitted", r.param("uncommitted"), "cursor", got.Newer))
		l.Covered = nil
		if missing := lists.Filter(got.Partitions, func(p api.PartitionRead) bool { return p.Error != "" }); len(missing) > 0 {
			l.Awaited = fmt.Sprint("missing-", len(missing))
		}
		return nil
	}
	for _, warning := range got.Warnings { // they also apply to the exports
		l.note("%s", sentence(warning))
	}
	l.Pager.Summary = counted(len(l.Rows), "record")
	if cursor != "" {
		l.Pager.First = r.with("cursor", "", "open", "")
	}
	if got.More {
		l.Pager.Next = r.with("cursor", got.Next, "open", "")
	}
	l.Copy = href("records-copy", "topic", f.Topic)
	if len(got.Partitions) == 1 && len(l.Rows) > 0 {
		only := got.Partitions[0]
		l.Copy = href(l.Copy, "partition", only.Partition, "offset", only.From, "last", only.To-1)
	}
	return nil
}

// describe adds the notes of a page: the range that it covers, the missing partitions, and why it
// may be empty.
func (l *recordList) describe(got *api.RecordsView, later bool) {
	f := l.Filter
	for _, gap := range got.Gaps() {
		verb := "are"
		if len(gap.Partitions) == 1 {
			verb = "is"
		}
		l.note("%s %s missing from this list: %s", gap.Names(), verb, gap.Why)
	}
	stored := false
	for _, p := range got.Partitions {
		stored = stored || p.End != p.Start
		if p.Error == "" && p.Deleted > 0 && (later || f.From != "0") {
			l.note("Partition %d now starts at offset %d; the offsets before it were deleted", p.Partition, p.Start)
		}
		if p.From < p.To && len(l.Covered) < coveredMax {
			l.Covered = append(l.Covered, p)
		} else if p.From < p.To {
			l.Unlisted++
		}
	}
	if got.Limit == "time" {
		l.note("Reading took too long, so this page may be incomplete. The next page continues it")
	}
	switch {
	case len(got.Gaps()) > 0:
		l.Empty = newEmpty("No records in the partitions that can be read", "The missing partitions may have some.")
	case got.More:
		l.Empty = newEmpty("No records on this page", "Continue with the next page.")
	case stored && (later || f.From+f.Before != ""):
		l.Empty = newEmpty("No records in this range", "Choose an earlier start or a later end.")
	case stored:
		l.Empty = newEmpty("No committed records", "The offsets hold only aborted transactions and markers, or were compacted.")
	default:
		l.Empty = newEmpty("No records", "Write one with the button Produce, or in a terminal:",
			"echo hello | "+commandOn("produce", f.Topic))
	}
}

func (l *recordList) note(format string, args ...any) {
	const noticesMax = 5
	if len(l.Notices) < noticesMax {
		l.Notices = append(l.Notices, fmt.Sprintf(format, args...))
	} else if len(l.Notices) == noticesMax {
		l.Notices = append(l.Notices, "There are more such problems")
	}
}

// liveRows is the data of the template "record-event".
type liveRows struct {
	Rows    []recordRow
	Remarks []remark
	Skipped int64
}

// remark is a row of a live list that is not a record.
type remark struct {
	Text, Tone string
	About      string // the partition whose state the remark describes; "" if it stays true
}

func remarkOf(warning string) remark {
	partition, text, _ := strings.Cut(warning, ": ")
	switch {
	case text == api.StreamResumed:
		return remark{Text: warning, Tone: "ok", About: partition}
	case strings.HasSuffix(text, api.StreamWaits):
		return remark{Text: warning, Tone: "warn", About: partition}
	}
	return remark{Text: warning, Tone: "warn"}
}

func liveRecords(w http.ResponseWriter, r *request) error {
	f := filterOf(r)
	look, err := lookOf(r)
	if err != nil {
		return err
	}
	path := href(look.asking(f.path("stream")), "cursor", r.param("cursor"), "rate", liveRate, "cut", look.cut())
	return r.relay(w, path, func(_ string, data []byte) (string, any) {
		var e api.RecordsEvent
		if err := json.Unmarshal(data, &e); err != nil {
			e.Error = err.Error()
		}
		view := liveRows{Remarks: lists.Map(e.Warnings, remarkOf), Skipped: e.Skipped}
		if e.Error != "" {
			view.Remarks = append(view.Remarks, remark{Text: "The live list has ended: " + e.Error, Tone: "warn"})
		}
		for i := len(e.Records) - 1; i >= 0; i-- {
			view.Rows = append(view.Rows, look.row(&e.Records[i], f.Uncommitted, rowRoom))
		}
		// An event lists its records partition by partition.
		slices.SortStableFunc(view.Rows, func(a, b recordRow) int { return cmp.Compare(b.Timestamp, a.Timestamp) })
		return "record-event", view
	})
}

func copyRecords(r *request) (*form, error) {
	topic := r.param("topic")
	return &form{
		Title: "Copy records", Verb: "Copy records", Back: href("records", "topic", topic), Crumbs: topicCrumbs(topic),
		Intro: "The copies get the same keys, values and headers, byte for byte. Only committed records are copied.",
		Fields: []field{
			{Name: "partition", Label: "Partition", Kind: "number", Value: "0", Required: true},
			{Name: "offset", Label: "First offset", Kind: "number", Required: true},
			{Name: "last", Label: "Last offset", Kind: "number", Help: "Leave it empty to copy one record."},
			{Name: "to", Label: "To the topic", Required: true},
			{Name: "to_partition", Label: "To the partition", Kind: "number", Help: "Leave it empty to let the keys decide."},
			partitionerField(),
			{
				Name: "keep_timestamps", Label: "Keep the timestamps", Kind: "checkbox",
				Help: "Retention then counts from the time of the originals.",
			},
		},
		Change: func() (change, error) { return planCopy(r, topic) },
	}, nil
}

func topicCrumbs(topic string) []anchor {
	return []anchor{{Label: "Topics", URL: "topics"}, {Label: topic, URL: href("records", "topic", topic)}}
}

func planCopy(r *request, topic string) (change, error) {
	body := api.CopyRequest{To: r.param("to"), KeepTimestamps: r.param("keep_timestamps") == "true"}
	body.Partitioner = partitionerOf(r)
	var failed [4]error
	body.Partition, failed[0] = number[int32](r, "partition")
	body.Offset, failed[1] = number[int64](r, "offset")
	body.EndOffset, failed[2] = number[int64](r, "last")
	body.ToPartition, failed[3] = number[int32](r, "to_partition")
	if err := cmp.Or(failed[:]...); err != nil {
		return change{}, err
	}
	if body.EndOffset != nil {
		if body.Offset != nil && *body.EndOffset < *body.Offset {
			return change{}, badField("last", "it is below the first offset")
		}
		*body.EndOffset++
	}
	path, result, previewed := v1("topics", topic, "copy"), new(api.CopyView), map[string]string{}
	run := func(dryRun bool) error {
		if dryRun {
			err := r.send(http.MethodPost, href(path, "dry_run", true), body, result)
			if result.Last != nil {
				previewed["previewed_end"] = fmt.Sprint(*result.Last + 1)
			}
			return err
		}
		// Use the end offset of the dry run, because the range may have grown since.
		end, err := number[int64](r, "previewed_end")
		if err != nil {
			return err
		}
		body.EndOffset = cmp.Or(end, body.EndOffset)
		return r.send(http.MethodPost, path, body, result)
	}
	return change{
		Run: run, Result: result, Previewed: previewed, Details: "copy-details",
		Command: curl(r, path, body), Will: "The copies will be appended to " + body.To + ".",
		Did:  "The copies are durable in " + body.To + ".",
		Next: anchor{Label: "Show " + body.To, URL: href("records", "topic", body.To)},
	}, nil
}

// curl returns the command that posts body to a path of /v1, for actions that have no chronik
// command. It uses the default address, as those commands do, because the browser's address may be
// a proxy with a path prefix.
func curl(r *request, path string, body any) string {
	line, address := "curl ", "127.0.0.1:6092"
	if name := r.visitor.Name(); name != "" {
		line += "-u " + shell.Word(name) + " "
	}
	if r.TLS != nil {
		address = "https://" + address
	}
	return line + "--json " + shell.Word(string(plainJSON(body))) + " " + shell.Word(address+path)
}
