package recordapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/base/record"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/records"
	"chronik/internal/node/records/export"
)

const jsonLinesType = "application/jsonl"

// stream sends new records as server-sent events or as JSON Lines.
func (q *recordsRequest) stream(context.Context) error {
	format := cmp.Or(q.format, "sse")
	if err := wantOneOf(format, "sse", "jsonl"); err != nil {
		return web.RefuseField("format", "%v", err)
	}
	if q.cursor = cmp.Or(q.Header.Get("Last-Event-ID"), q.cursor); !q.hasStart() {
		q.offset = records.AtEnd
	}
	g, err := q.rangeOf(q.topic, false)
	if err != nil {
		return err
	}
	if !g.Endless() {
		return web.RefuseField("cursor", "want the cursor of a stream, or of a page with order=oldest and without an end")
	}
	client := q.Client.Principal
	if client == auth.Anonymous {
		client += " at " + web.HostName(q.RemoteAddr)
	}
	if !q.followers.add(client) {
		q.W.Header().Set("Retry-After", "5")
		return web.Errorf(http.StatusTooManyRequests, "%s has too many streams of records on this node (the limit is %d): "+
			"close one, or use another node", client, clientStreamsMax)
	}
	defer q.followers.remove(client)
	refused := q.Stream(func(ctx context.Context, out *web.EventWriter) { err = q.follow(ctx, g, format, out) })
	return cmp.Or(refused, err)
}

// follow sends the records of a range until ctx ends. It returns an error only if it has sent
// nothing.
func (q *recordsRequest) follow(ctx context.Context, g *records.Range, format string, out *web.EventWriter) error {
	begun := false
	send := func(e *api.RecordsEvent, cursor string) error {
		if !begun && format == "jsonl" {
			q.begin(jsonLinesType)
		}
		q.W.Header().Set("X-Accel-Buffering", "no") // nginx would hold events back
		begun = true
		if format == "jsonl" {
			out.Buf = appendLines(out.Buf, e)
		} else {
			out.Buf = appendEvent(out.Buf, e, cursor)
		}
		return out.Flush()
	}
	err := q.cause(ctx, q.reader.Follow(ctx, g, q.rate, send))
	switch {
	case !begun:
		return err
	case format == "jsonl" || !errors.Is(err, errStopping): // clients of server-sent events reconnect by themselves
		_ = send(&api.RecordsEvent{Error: err.Error()}, "") // the client may be gone
	}
	return nil
}

var (
	errStopping = errors.New("the node is stopping")
	errNoAccess = errors.New("the client's login or its permission to read the topic has ended")
)

// cause replaces an error by the reason why ctx has ended, if it has. ctx also ends if the client
// disconnects, but then nobody sees the result.
func (q *recordsRequest) cause(ctx context.Context, err error) error {
	switch {
	case err == nil || ctx.Err() == nil:
		return err
	case q.Closing().Err() != nil:
		return errStopping
	}
	return errNoAccess
}

// appendEvent appends a server-sent event. Without data it only moves the client's cursor.
func appendEvent(dst []byte, e *api.RecordsEvent, cursor string) []byte {
	b := bytes.NewBuffer(dst)
	if cursor != "" {
		b.WriteString("id: " + cursor + "\n")
	}
	if e.Error != "" {
		b.WriteString("event: end\n")
	}
	if !e.Empty() {
		b.WriteString("data: ")
		mustEncode(b, e)
	}
	return append(b.Bytes(), '\n')
}

// appendLines appends an event as JSON Lines: one line for each record, and one for the event's
// other fields. An empty event gives an empty line.
func appendLines(dst []byte, e *api.RecordsEvent) []byte {
	b := bytes.NewBuffer(dst)
	for i := range e.Records {
		mustEncode(b, &e.Records[i])
	}
	if rest := (api.RecordsEvent{Warnings: e.Warnings, Skipped: e.Skipped, Error: e.Error}); !rest.Empty() {
		mustEncode(b, rest)
	} else if len(e.Records) == 0 {
		b.WriteByte('\n')
	}
	return b.Bytes()
}

func mustEncode(b *bytes.Buffer, v any) {
	if err := jsonLines(b).Encode(v); err != nil {
		panic(err) // cannot happen: plain structs, and JSON that package records has validated
	}
}

// export sends a range as a file. A failure after the first bytes is written as the last line, and
// breaks the connection, so that neither a program nor a person mistakes the file for a complete
// one. Warnings are headers, or trailers if they come too late for that.
func (q *recordsRequest) export(ctx context.Context) error {
	format := cmp.Or(q.format, "jsonl")
	if err := wantOneOf(format, "jsonl", "csv"); err != nil {
		return web.RefuseField("format", "%v", err)
	}
	g, err := q.rangeOf(q.topic, false)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(q.Closing(), cancel)()
	file := &exportFile{File: export.File{CSV: format == "csv", Columns: q.columns}, q: q}
	file.remarks = export.NewRemarks(file.File)
	file.warnings = append(q.reader.Outside(ctx, *g), q.reader.WarningsBefore(ctx, *g)...)
	if g.Until > q.Now().UnixMilli() {
		file.warnings = append(file.warnings, "until is in the future; the export has only the records that exist now")
	}
	file.buffer = file.AppendHeader(nil)
	var count int64
	var unsent error
	err = q.reader.Each(ctx, g, func(partition int32, v *record.View) bool {
		described, ok := q.reader.Describe(ctx, partition, v)
		if !ok {
			return false
		}
		file.remarks.Add(&described)
		file.buffer = file.Append(file.buffer, described)
		if len(file.buffer) >= web.FlushBytes {
			unsent = file.flush()
		}
		count++
		return unsent == nil && count != q.limit
	})
	if err = q.cause(ctx, cmp.Or(unsent, err)); err != nil && !file.begun {
		return err
	}
	if err != nil {
		file.buffer = file.AppendFailure(file.buffer, err.Error())
	}
	file.remarks.End()
	if err == nil {
		file.warnings = append(file.warnings, q.reader.WarningsAfter(ctx, *g)...)
	}
	if err = cmp.Or(err, file.flush()); err != nil {
		q.Logger().Info("export over HTTP ended early",
			"topic", q.topic.Name, "remote", q.RemoteAddr, "error", err)
		panic(contain.ErrAbort)
	}
	return nil
}

// exportFile is the body of an export.
type exportFile struct {
	export.File
	q      *recordsRequest
	buffer []byte
	begun  bool // the response headers have been sent

	warnings []string // those about the range that are not sent yet
	remarks  *export.Remarks
}

func (f *exportFile) flush() error {
	warnings := slices.Concat(f.warnings, f.remarks.Take())
	f.warnings = nil
	if f.begun {
		api.AddWarnings(f.q.W.Header(), http.TrailerPrefix, warnings)
	} else {
		api.AddWarnings(f.q.W.Header(), "", warnings)
		extension, contentType := f.Type()
		f.q.attach(f.q.topic.Name + extension)
		f.q.begin(contentType)
		f.begun = true
	}
	f.q.RestartDeadline()
	if _, err := f.q.W.Write(f.buffer); err != nil {
		return err
	}
	f.buffer = web.Emptied(f.buffer)
	return http.NewResponseController(f.q.W).Flush()
}

// clientStreamsMax is the number of record streams of one user, or of one address without a login.
// The permission to read one topic must not suffice to take all streams.
const clientStreamsMax = web.StreamsMax / 2

// streamCounts counts the open record streams by client.
type streamCounts struct {
	mu struct {
		contain.Mutex
		open map[string]int
	}
}

// add counts a stream, unless the client is at its limit.
func (c *streamCounts) add(client string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.open[client] == clientStreamsMax {
		return false
	}
	if c.mu.open == nil {
		c.mu.open = map[string]int{}
	}
	c.mu.open[client]++
	return true
}

func (c *streamCounts) remove(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.open[client]--; c.mu.open[client] == 0 {
		delete(c.mu.open, client)
	}
}
