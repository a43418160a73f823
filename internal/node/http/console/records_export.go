package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"strings"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/node/records"
)

// foundMax is the number of records in the export of a search, and the limit of /v1/search.
const foundMax = 10_000

// exportsOf returns the links that export the list of the request.
func exportsOf(r *request) []anchor {
	f := filterOf(r)
	export := link("records-export", "topic", f.Topic, "q", f.Query, "partition", f.Partition, "from", f.From,
		"before", f.Before, "uncommitted", r.param("uncommitted"))
	return []anchor{{Label: "JSON Lines", URL: export}, {Label: "CSV", URL: link(export, "format", "csv")}}
}

func exportRecords(w http.ResponseWriter, r *request) error {
	f := filterOf(r)
	if f.Query != "" {
		return exportFound(w, r, f)
	}
	return r.pass(w, link(f.path("export"), "format", r.param("format")))
}

// exportFound sends the result of a search in the formats of /v1's export. As there, the last line
// of an incomplete file says so.
func exportFound(w http.ResponseWriter, r *request, f recordFilter) error {
	format := cmp.Or(r.param("format"), "jsonl")
	if format != "jsonl" && format != "csv" {
		return badField("format", "want jsonl or csv")
	}
	path, _, err := f.search(foundMax)
	if err != nil {
		return err
	}
	var found api.SearchView
	if err := r.get(path, &found); err != nil {
		return err
	}
	var file bytes.Buffer
	contentType, write := "application/jsonl", writeLines
	if format == "csv" {
		contentType, write = "text/csv; charset=utf-8", writeTable
	}
	if err := write(&file, found.Records, incomplete(&found)); err != nil {
		return err
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendMax))
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", fmt.Sprint(file.Len()))
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": f.Topic + "-found." + format}))
	_, _ = file.WriteTo(w) // an error means that the browser has disconnected
	return nil
}

func writeLines(file *bytes.Buffer, found []api.FoundRecord, problem string) error {
	lines := json.NewEncoder(file)
	lines.SetEscapeHTML(false)
	for i := range found {
		r := recordOf(&found[i])
		r.KeyInfo, r.ValueInfo = nil, nil
		if err := lines.Encode(r); err != nil {
			return err
		}
	}
	if problem == "" {
		return nil
	}
	return lines.Encode(api.RecordsEvent{Error: problem})
}

func writeTable(file *bytes.Buffer, found []api.FoundRecord, problem string) error {
	var rows [][]string
	for i := range found {
		rows = append(rows, records.Row(recordOf(&found[i])))
	}
	if problem != "" {
		rows = append(rows, records.ErrorRow(problem))
	}
	return records.NewTable(file).WriteAll(rows)
}

func recordOf(f *api.FoundRecord) *api.Record {
	part := func(text *string, encoded, decoded string) (json.RawMessage, *api.PartInfo) {
		if decoded != "" {
			return json.RawMessage(decoded), &api.PartInfo{Type: api.TypeSchema}
		}
		return nil, &api.PartInfo{Type: api.TypeOf(bytesOf(text, encoded))}
	}
	r := &api.Record{
		Topic: f.Topic, Partition: f.Partition, Offset: f.Offset, Timestamp: f.Timestamp, Headers: f.Headers,
		Key: f.Key, KeyBase64: f.KeyBase64, Value: f.Value, ValueBase64: f.ValueBase64, Cut: f.ValueSize > 0,
	}
	r.KeyJSON, r.KeyInfo = part(f.Key, f.KeyBase64, f.KeyDecoded)
	r.ValueJSON, r.ValueInfo = part(f.Value, f.ValueBase64, f.ValueDecoded)
	return r
}

// incomplete returns why the result of a search is incomplete; "" if it is complete.
func incomplete(found *api.SearchView) string {
	var lacks []string
	if found.More {
		lacks = append(lacks, "more records may match; narrow the query or the times")
	}
	if len(found.Missing) > 0 {
		m := found.Missing[0]
		lacks = append(lacks, fmt.Sprintf("a part of partition %d was not searched: %s", m.Partition, m.Reason))
	}
	for i := range found.Records {
		if f := &found.Records[i]; f.ValueSize > 0 {
			lacks = append(lacks, fmt.Sprintf("large values are cut, first at offset %d of partition %d", f.Offset, f.Partition))
			break
		}
	}
	if lacks == nil {
		return ""
	}
	return "the export is incomplete: " + strings.Join(lacks, "; ")
}
