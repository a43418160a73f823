package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/node/http/api"
)

// search fills the list with the records that match the filter's query, and returns the command.
func (l *recordList) search(r *request) (string, error) {
	path, command, err := l.Filter.search(pageRows)
	if err != nil {
		return "", err
	}
	cursor := r.param("cursor")
	var got api.SearchView
	if err := r.get(href(l.Look.decoding(path), "cursor", cursor), &got); err != nil {
		return "", err
	}
	next := ""
	if got.Next != "" {
		next = r.with("cursor", got.Next, "open", "")
	}
	l.show(&got, next)
	if cursor != "" {
		l.Pager.First = r.with("cursor", "", "open", "")
		l.Empty = newEmpty("No more records match", "The earlier pages have all matches.")
	}
	l.Exports = exportsOf(r, l.Look)
	return command(l.Look.flags(l.Rows...)), nil
}

// search returns the path of /v1 and the command that find the filter's first records. The command
// is returned as a function that takes additional flags.
func (f recordFilter) search(limit int) (path string, command func([]string) string, err error) {
	query, since, err := f.searched()
	if err != nil {
		return "", nil, err
	}
	order := "newest"
	flags := []string{"--limit", fmt.Sprint(limit)}
	if f.From != "" {
		order = "oldest"
		flags = append(flags, "--oldest")
	}
	path = href(v1("search"), "topic", f.Topic, "query", query, "since", since, "until", f.Before, "order", order, "limit", limit)
	return path, func(more []string) string {
		return searchCommand("search", slices.Concat(flags, timeFlags(since, f.Before), more), f.Topic, query)
	}, nil
}

// searched returns the query and the start time that select the filter's records.
func (f recordFilter) searched() (query, since string, _ error) {
	if f.From != "0" {
		since = f.From
	}
	switch {
	case isOffset(since) || isOffset(f.Before):
		return "", "", statusError(http.StatusBadRequest, "a search takes times, not offsets: 2h, 2026-12-24T08:00Z, or milliseconds since 1970")
	case f.Uncommitted:
		return "", "", statusError(http.StatusBadRequest, "a search finds only committed records")
	}
	query = f.Query
	if f.Partition != "" {
		var each []string
		for p := range strings.SplitSeq(f.Partition, ",") {
			if p = strings.TrimSpace(p); !isOffset(p) {
				return "", "", badField("partition", "%q is not a partition number", p)
			}
			each = append(each, "partition:"+p)
		}
		if query != "" {
			query = "(" + query + ") AND "
		}
		query += "(" + strings.Join(each, " OR ") + ")"
	}
	return query, since, nil
}

func timeFlags(since, until string) (flags []string) {
	if since != "" {
		flags = append(flags, "--since", commandTime(since))
	}
	if until != "" {
		flags = append(flags, "--until", commandTime(until))
	}
	return flags
}

// searchCommand is like commandOn for several arguments.
func searchCommand(name string, flags []string, args ...string) string {
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			return command(slices.Concat([]string{name}, flags, []string{"--"}, args)...)
		}
	}
	return command(slices.Concat([]string{name}, args, flags)...)
}

// show fills the list with the result of a search or a trace. next is the URL of the next page; ""
// if there is none.
func (l *recordList) show(got *api.SearchView, next string) {
	for i := range got.Records {
		l.Rows = append(l.Rows, l.foundRow(&got.Records[i]))
	}
	for _, m := range got.Missing {
		l.note("A part of partition %d of %s was not searched: %s", m.Partition, m.Topic, m.Reason)
	}
	for _, hint := range got.Hints {
		l.note("%s", hint)
	}
	offsets := int64(0)
	for _, c := range got.Covered {
		offsets += int64(c.To - c.From)
	}
	l.Pager.Summary = fmt.Sprintf("%s on this page; searched %s for it in %s.",
		counted(len(l.Rows), "record"), counted(offsets, "offset"), millis(got.Milliseconds))
	if l.Pager.Next = next; got.More && next == "" {
		l.Pager.Summary += " There may be more: narrow the query or the times."
	}
	if len(got.WithoutIndex) > 0 && got.Milliseconds > 1000 {
		l.Pager.Summary += " The key chronik.search=true gives a topic an index, which makes searches fast."
	}
	l.Empty = newEmpty("No record matches",
		`Queries look like this: timeout AND customer:42, key=4711, amount:>100, "connection refused", header.trace-id:ab12.`)
}

func (l *recordList) foundRow(f *api.FoundRecord) recordRow {
	room := rowRoom
	if l.ShowTopic {
		room = traceRowRoom - len(f.Topic)/2 // the row names its topic, too
	}
	row := l.Look.row(recordOf(f), false, room)
	row.ShowTopic = l.ShowTopic
	return row
}
