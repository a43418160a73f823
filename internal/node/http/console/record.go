package console

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// How much of a key or value is shown, in bytes. A browser takes seconds to lay out a large text.
const (
	rowBytes    = 200
	rowHexBytes = 32
	pageBytes   = 32 << 10
	hexBytes    = 4 << 10
)

// shown is a key or value as a page shows it.
type shown struct {
	api.PartInfo
	Text     string
	Partial  bool   // Text is only the start
	Download string // the URL of the bytes
}

// Label names the type for people; "" for text.
func (s shown) Label() string {
	return map[string]string{api.TypeBinary: "binary", api.TypeJSON: "JSON", api.TypeSchema: "decoded"}[s.Type]
}

// brief returns one line of a key or value. decoded is its JSON, if it has a schema.
func brief(info api.PartInfo, data, decoded []byte) shown {
	s := shown{PartInfo: info, Partial: info.Cut}
	switch info.Type {
	case api.TypeBinary:
		s.Text, s.Partial = fmt.Sprintf("% x", data[:min(len(data), rowHexBytes)]), info.Size > rowHexBytes
		return s
	case api.TypeSchema:
		if data, s.Partial = decoded, info.JSONStart != ""; s.Partial {
			data = []byte(info.JSONStart)
		}
	}
	s.Text, s.Partial = string(api.Start(data, rowBytes)), s.Partial || len(data) > rowBytes
	return s
}

// full returns a key or value for the page of its record. JSON is indented as text: parsing it
// would round large numbers and reorder fields.
func full(info api.PartInfo, data, decoded []byte) shown {
	s := shown{PartInfo: info, Partial: info.Cut}
	switch info.Type {
	case api.TypeBinary:
		s.Text, s.Partial = hex.Dump(data[:min(len(data), hexBytes)]), info.Size > hexBytes
		return s
	case api.TypeSchema:
		if data, s.Partial = decoded, info.JSONStart != ""; s.Partial {
			data = []byte(info.JSONStart)
		}
	}
	var indented bytes.Buffer
	if info.Type != api.TypeText && api.Nesting(data) <= indentMax && json.Indent(&indented, data, "", "  ") == nil &&
		indented.Len() <= 2*pageBytes {
		data = indented.Bytes()
	}
	s.Text = string(data)
	return s
}

// recordRow is a record in a list.
type recordRow struct {
	Topic      string
	ShowTopic  bool
	Partition  int32
	Offset     kafka.Offset
	Timestamp  int64
	URL        string
	Key, Value shown
	Headers    bool
}

// Time has milliseconds, which tell records apart.
func (r recordRow) Time() string {
	if r.Timestamp < 0 {
		return unknown
	}
	return time.UnixMilli(r.Timestamp).UTC().Format("2006-01-02 15:04:05.000")
}

func recordURL(topic string, partition int32, offset kafka.Offset, uncommitted bool) string {
	url := link("record", "topic", topic, "partition", partition, "offset", offset)
	if uncommitted {
		return link(url, "uncommitted", true)
	}
	return url
}

func rowOf(r *api.Record, uncommitted bool) recordRow { return rowWith(r, uncommitted, brief) }

func rowWith(r *api.Record, uncommitted bool, show func(api.PartInfo, []byte, []byte) shown) recordRow {
	return recordRow{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp,
		URL: recordURL(r.Topic, r.Partition, r.Offset, uncommitted), Headers: len(r.Headers) > 0 || r.HeadersCut,
		Key:   show(*r.KeyInfo, bytesOf(r.Key, r.KeyBase64), r.KeyJSON),
		Value: show(*r.ValueInfo, bytesOf(r.Value, r.ValueBase64), r.ValueJSON),
	}
}

// recordPath returns the path in /v1 of the record that a request names, or of a part of it.
func recordPath(r *request, part ...any) string {
	path := v1(append([]any{"topics", r.param("topic"), "records", r.param("partition"), r.param("offset")}, part...)...)
	if filterOf(r).Uncommitted {
		return link(path, "isolation", "read_uncommitted")
	}
	return path
}

type shownHeader struct{ Name, Value shown }

func recordPage(r *request) (*page, error) {
	var got api.Record
	if err := r.get(link(recordPath(r), "cut", pageBytes), &got); err != nil {
		return nil, err
	}
	f := filterOf(r)
	view := struct {
		Row        recordRow
		Headers    []shownHeader
		HeadersCut bool
		Pager      pager
	}{Row: rowWith(&got, f.Uncommitted, full), HeadersCut: got.HeadersCut}
	download := link("record-download?" + r.URL.Query().Encode())
	view.Row.Key.Download, view.Row.Value.Download = link(download, "part", "key"), link(download, "part", "value")
	for _, h := range got.Headers {
		view.Headers = append(view.Headers,
			shownHeader{headerPart(bytesOf(h.Name, h.NameBase64)), headerPart(bytesOf(h.Value, h.ValueBase64))})
	}
	view.Pager.Previous = neighbor(r, recordFilter{Before: fmt.Sprint(got.Offset)})
	view.Pager.Next = neighbor(r, recordFilter{From: fmt.Sprint(got.Offset + 1)})
	p := &page{
		Title: fmt.Sprintf("Record %d of partition %d", got.Offset, got.Partition), Crumbs: topicCrumbs(f.Topic),
		Template: "record", Data: view,
	}
	if got.Timestamp >= 0 {
		p.Subtitle = view.Row.Time() + " UTC, " + ago(got.Timestamp)
	}
	f.From = fmt.Sprint(got.Offset)
	if key := view.Row.Key; !got.KeyInfo.Cut && (key.Type == api.TypeText || key.Type == api.TypeJSON) && key.Size <= 1024 {
		p.Buttons = append(p.Buttons, anchor{Label: "Trace the key", URL: link("trace", "key", *got.Key)})
	}
	p.Buttons = append(p.Buttons,
		anchor{Label: "List from here", URL: link("records", "topic", f.Topic, "partition", got.Partition, "from", f.From,
			"uncommitted", r.param("uncommitted"))},
		anchor{Label: "Copy to a topic", URL: link("records-copy", "topic", f.Topic, "partition", got.Partition, "offset", f.From)})
	p.Command = f.command("--count", "1")
	return p, nil
}

func headerPart(data []byte) shown {
	s := shown{PartInfo: api.PartInfo{Type: api.TypeOf(data), Size: len(data)}, Text: string(data)}
	if s.Type == api.TypeBinary {
		s.Text = fmt.Sprintf("% x", data)
	}
	return s
}

// neighbor returns the URL of the first record of a range in the request's partition; "" if there
// is none. The next offset may be a gap or a marker.
func neighbor(r *request, bounds recordFilter) string {
	f := filterOf(r)
	f.From, f.Before = bounds.From, bounds.Before
	got := load[api.RecordsView](r, link(f.path("records"), "limit", 1, "cut", 1, "timeout", "1s"))
	if got.Err != nil || len(got.Value.Records) == 0 {
		return ""
	}
	return recordURL(f.Topic, got.Value.Records[0].Partition, got.Value.Records[0].Offset, f.Uncommitted)
}

func downloadPart(w http.ResponseWriter, r *request) error {
	return r.pass(w, recordPath(r, cmp.Or(r.param("part"), "value")))
}
