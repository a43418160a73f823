package console

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record/decoder"
	"chronik/internal/node/http/api"
)

// The most bytes that the escaped texts of records may take in a page. They keep a page, with its
// markup, below 200 KB whatever the records hold.
const (
	rowRoom      = 1300    // one row in a list of 50
	traceRowRoom = 400     // one row in a trace of 100
	inListRoom   = 40_000  // an opened record in a list
	inTraceRoom  = 15_000  // an opened record in a trace
	aloneRoom    = 150_000 // an opened record without a list
)

// recordRow is a record in a list.
type recordRow struct {
	Topic      string
	ShowTopic  bool
	Partition  int32
	Offset     kafka.Offset
	Timestamp  int64
	URL        string
	Key, Value shown
	Cells      []cell
	State      string      // see api.Record.TransactionState
	Opened     *openRecord // the record's details, shown below the row; nil if it is not opened
}

// Time returns the record's timestamp with milliseconds, which help to tell records apart.
func (r recordRow) Time() string {
	if r.Timestamp < 0 {
		return unknown
	}
	return time.UnixMilli(r.Timestamp).UTC().Format("2006-01-02 15:04:05.000")
}

// TopicStart returns as much of the topic's name as fits in a cell.
func (r recordRow) TopicStart() string { return human.Abridged(r.Topic, 60) }

// Place names the record within its list; see parsePlace.
func (r recordRow) Place() string {
	if r.ShowTopic {
		return fmt.Sprintf("%s/%d@%d", r.Topic, r.Partition, r.Offset)
	}
	return fmt.Sprintf("%d@%d", r.Partition, r.Offset)
}

func recordURL(topic string, partition int32, offset kafka.Offset, uncommitted bool) string {
	url := href("record", "topic", topic, "partition", partition, "offset", offset)
	if uncommitted {
		return href(url, "uncommitted", true)
	}
	return url
}

// rowOf returns the row of a record, with the default decoders and columns.
func rowOf(r *api.Record) recordRow { return look{}.row(r, false, rowRoom) }

// row returns the row of a record, whose texts take at most room bytes of the page.
func (l look) row(r *api.Record, uncommitted bool, room int) recordRow {
	key, value := partsOf(r, l)
	row := recordRow{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp, State: r.TransactionState,
		URL: look{Key: l.Key, Value: l.Value}.on(recordURL(r.Topic, r.Partition, r.Offset, uncommitted)),
		Key: key.revealed().brief(room / 5), Value: value.brief(room * 4 / 5), Cells: l.cells(r, room*2/5),
	}
	if row.Cells != nil {
		row.Value = value.brief(room * 2 / 5)
	}
	return row
}

// place is the partition and the offset of a record as a visitor has given them; /v1 checks them.
type place struct{ topic, partition, offset string }

// parsePlace parses TOPIC/PARTITION@OFFSET, or PARTITION@OFFSET of the request's topic.
func parsePlace(r *request, param string) (place, error) {
	p, text := place{topic: r.param("topic")}, r.param(param)
	if topic, rest, ok := strings.Cut(text, "/"); ok {
		p.topic, text = topic, rest
	}
	if p.partition, p.offset, _ = strings.Cut(text, "@"); p.partition == "" || p.offset == "" {
		return p, badField(param, "want PARTITION@OFFSET")
	}
	return p, nil
}

func givenPlace(r *request) place {
	return place{r.param("topic"), r.param("partition"), r.param("offset")}
}

// path returns the path in /v1 of a record, or of a part of it.
func (p place) path(r *request, part ...any) string {
	path := v1(append([]any{"topics", p.topic, "records", p.partition, p.offset}, part...)...)
	if len(part) == 0 {
		l, _ := lookOf(r) // the page reports the error
		path = l.asking(path)
	}
	if filterOf(r).Uncommitted {
		return href(path, "isolation", "read_uncommitted")
	}
	return path
}

// openRecord is the data of the template "record-open": all of a record, with its buttons.
type openRecord struct {
	Err        error // if set, it is shown instead of the other fields
	Row        recordRow
	Parts      [2]openPart
	Headers    []openHeader
	HeadersCut bool
	Links      []anchor
	List       url.Values // the parameters of the list that the buttons beside the fields refine
	OwnPage    bool
	Pager      pager
}

type openHeader struct {
	Name, Value shown
	Buttons     jsonLine
}

// loadRecord returns a record whose texts take at most room bytes of the page. list is the URL of
// the list from which it was opened.
func loadRecord(r *request, at place, list string, room int) *openRecord {
	var got api.Record
	if err := r.get(href(at.path(r), "cut", pageBytes), &got); err != nil {
		return &openRecord{Err: err}
	}
	l, _ := lookOf(r) // the page reports the error
	o := &openRecord{Row: l.row(&got, filterOf(r).Uncommitted, rowRoom), List: paramsOf(l.on(list))}
	key, value := partsOf(&got, l)
	here := href("", "topic", got.Topic, "partition", got.Partition, "uncommitted", r.param("uncommitted"))
	for i, part := range []string{"key", "value"} {
		p := []shown{key, value}[i].open(part, room*[]int{15, 65}[i]/100)
		p.Download = href("record-download"+here, "offset", at.offset, "part", part)
		p.Schema = schemaOf(r, got.Topic+"-"+part, p.SchemaID)
		o.Parts[i] = p
	}
	o.addHeaders(&got, room/5)

	o.Links = []anchor{
		{Label: "Produce again", URL: l.on(href("record-again"+here, "partition", "", "at", o.Row.Place()))},
		{Label: "Who has read it", URL: href("readers"+here, "uncommitted", "", "offset", got.Offset)},
	}
	if url := traceOf(&got, key, l); url != "" {
		o.Links = append(o.Links, anchor{Label: "Trace the key", URL: url})
	}
	o.Links = append(o.Links,
		anchor{Label: "List from here", URL: l.on(href("records"+here, "from", offsetText(got.Offset)))},
		anchor{Label: "Copy to a topic", URL: href("records-copy"+here, "uncommitted", "", "offset", got.Offset)},
		anchor{Label: "Export", URL: l.decoding(href("records-export"+here, "from", offsetText(got.Offset), "before", offsetText(got.Offset+1)))})
	return o
}

// addHeaders adds the headers of a record as far as they fit into room bytes of the page.
func (o *openRecord) addHeaders(r *api.Record, room int) {
	const headerMarkup = 170 + 2*buttonMarkup
	o.HeadersCut = r.HeadersCut
	for i, each := range r.Headers {
		name, value := headerOf(each)
		h := openHeader{Name: name.revealed().brief(rowBytes), Value: value.line(hexBytes, room/2)}
		if column := "header." + name.Text; name.Type == api.TypeText && decoder.IsText(name.data) && isColumn(column) {
			h.Buttons.Column = column
			whole := !r.HeadersCut || i < len(r.Headers)-1
			if whole && isPlain(column) && !value.isDump() && value.Type != api.TypeNull {
				h.Buttons.Filter = equalQuery(column, value.Text)
			}
		}
		room -= headerMarkup + escapedSize(h.Name.Text+h.Value.Text) + 2*escapedSize(h.Buttons.Filter+h.Buttons.Column)
		if o.HeadersCut = o.HeadersCut || room < 0 || h.Value.Partial; room < 0 {
			return
		}
		o.Headers = append(o.Headers, h)
	}
}

// schemaOf names the schema with an ID, with a link if it is a version of the usual subject.
func schemaOf(r *request, subject, id string) anchor {
	if id == "" {
		return anchor{}
	}
	for _, v := range load[api.SubjectDetail](r, v1("subjects", subject)).Value.Versions {
		if fmt.Sprint(v.ID) == id {
			return anchor{
				Label: fmt.Sprintf("%s schema %s: %s, version %d", v.Type, id, subject, v.Version),
				URL:   href("schema", "subject", subject, "version", v.Version),
			}
		}
	}
	return anchor{Label: "schema " + id}
}

func recordPage(r *request) (*page, error) {
	f := filterOf(r)
	l, err := lookOf(r)
	if err != nil {
		return nil, err
	}
	o := loadRecord(r, givenPlace(r), href("records", "topic", f.Topic), aloneRoom)
	if o.Err != nil {
		return nil, o.Err
	}
	o.OwnPage = true
	o.Pager.Previous = neighbor(r, l, recordFilter{Before: fmt.Sprint(o.Row.Offset)})
	o.Pager.Next = neighbor(r, l, recordFilter{From: fmt.Sprint(o.Row.Offset + 1)})
	f.From = fmt.Sprint(o.Row.Offset)
	view := struct {
		*openRecord
		Decoders []field
		Keep     url.Values
	}{o, l.Fields()[1:], paramsOf(r.with("key_decoder", "", "value_decoder", ""))}
	return &page{
		Title: fmt.Sprintf("Record %d of partition %d", o.Row.Offset, o.Row.Partition), Crumbs: topicCrumbs(f.Topic),
		Template: "record", Data: view, Buttons: o.Links, Command: f.command(append(l.flags(o.Row), "--count", "1")...),
	}, nil
}

// openInList returns the record that the parameter "open" of a list names.
func openInList(r *request, room int) *openRecord {
	at, err := parsePlace(r, "open")
	if err != nil {
		return &openRecord{Err: err}
	}
	list := href("records", "topic", at.topic)
	if f := filterOf(r); f.Topic != "" { // a trace has no topic
		list = href(list, "q", f.Query, "partition", f.Partition, "from", f.From, "before", f.Before,
			"uncommitted", r.param("uncommitted"), "live", r.param("live"), "cursor", r.param("cursor"))
	}
	return loadRecord(r, at, list, room)
}

// openedRowPage renders only the opened row of a list. static/records.js inserts it into the list.
func openedRowPage(r *request) (*page, error) {
	return &page{Title: "Record", Template: "record-alone", Data: openInList(r, aloneRoom)}, nil
}

// refineList handles the buttons beside a record's field. It redirects to the list with a condition
// on that field added, or with a column for it.
func refineList(w http.ResponseWriter, r *request) error {
	f, columns := filterOf(r), strings.Trim(r.param("columns")+","+r.param("add"), ",")
	list := href("records?"+r.URL.Query().Encode(), "and", "", "add", "", "columns", columns)
	if condition := r.param("and"); condition != "" {
		if strings.Contains(f.Query, "OR") { // AND binds more strongly
			f.Query = "(" + f.Query + ")"
		}
		if f.Query != "" {
			condition = f.Query + " AND " + condition
		}
		// A search has neither offsets nor uncommitted records, and is not live.
		list = href(list, "q", condition, "cursor", "", "uncommitted", "", "live", "")
		if isOffset(f.From) && f.From != "0" {
			list = href(list, "from", "")
		}
		if isOffset(f.Before) {
			list = href(list, "before", "")
		}
	}
	redirect(w, list)
	return nil
}

// neighbor returns the URL of the first record of a range in the request's partition; "" if there
// is none. The next offset may be a gap or a marker.
func neighbor(r *request, l look, bounds recordFilter) string {
	f := filterOf(r)
	f.From, f.Before = bounds.From, bounds.Before
	got := load[api.RecordsView](r, href(f.path("records"), "limit", 1, "cut", 1, "timeout", "1s"))
	if got.Err != nil || len(got.Value.Records) == 0 {
		return ""
	}
	return l.on(recordURL(f.Topic, got.Value.Records[0].Partition, got.Value.Records[0].Offset, f.Uncommitted))
}

func downloadPart(w http.ResponseWriter, r *request) error {
	return r.pass(w, givenPlace(r).path(r, cmp.Or(r.param("part"), "value")))
}
