package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

// request is a browser's request. Its methods may be called concurrently.
type request struct {
	*http.Request
	console  *console
	path     string  // the path of the route
	section  string  // the navigation section of the route
	visitor  Visitor // nil until the visitor is known
	verdicts *verdicts
	// health calls loadHealth once, for both a page and its frame. It needs a visitor.
	health func() part[api.HealthView]
}

func (r *request) parseForm(w http.ResponseWriter, maxBytes int64) error {
	r.Body = http.MaxBytesReader(w, r.Body, maxBytes)
	if err := r.ParseForm(); err != nil {
		return statusError(http.StatusBadRequest, "cannot read the request: %v", err)
	}
	if r.Form.Has("q") { // the text of a filter or a search
		r.Form.Set("q", trimmed(r.param("q")))
	}
	return nil
}

func (r *request) notFound() error {
	return statusError(http.StatusNotFound, "the console has no page %q", human.Abridged(r.path, 200))
}

// root returns the URL of the first page. Only the error page can be in another directory.
func (r *request) root() string {
	depth := strings.Count(r.URL.EscapedPath(), "/") - strings.Count(Path, "/")
	return cmp.Or(strings.Repeat("../", max(depth, 0)), "./")
}

// param returns a value of the posted form, or else of the URL's query.
func (r *request) param(name string) string { return r.Form.Get(name) }

// with returns the URL of this page with other parameters, given as names and values. An empty
// value removes the parameter.
func (r *request) with(pairs ...any) string {
	return href(cmp.Or(r.path, "./")+"?"+r.URL.Query().Encode(), pairs...)
}

// href sets parameters, given as names and values, in the URL of a page or in a path of /v1. Empty
// values are left out.
func href(path string, pairs ...any) string {
	path, given, _ := strings.Cut(path, "?")
	query, _ := url.ParseQuery(given) // encoded by this package
	for i := 0; i < len(pairs); i += 2 {
		name := pairs[i].(string)
		if value := fmt.Sprint(pairs[i+1]); value != "" {
			query.Set(name, value)
		} else {
			query.Del(name)
		}
	}
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

// v1 returns the path below /v1 with the given segments, which may be any names.
func v1(segments ...any) string {
	var path strings.Builder
	path.WriteString("/v1")
	for _, s := range segments {
		path.WriteString("/" + api.PathSegment(fmt.Sprint(s)))
	}
	return path.String()
}

// part is data that a page can do without. The template "problem" shows Err.
type part[T any] struct {
	Value T
	Err   error
}

// load gets a path of /v1 as a part.
func load[T any](r *request, path string) (p part[T]) {
	p.Err = r.get(path, &p.Value)
	return p
}

// get decodes the response to a GET of /v1 into out. api.Status returns the status of an error.
func (r *request) get(path string, out any) error { return r.send(http.MethodGet, path, nil, out) }

// send calls /v1 with body as JSON, and decodes the response into out. Both may be nil.
func (r *request) send(method, path string, body, out any) error {
	call, err := r.newCall(method, path, body)
	if err != nil {
		return err
	}
	response := &recorder{header: http.Header{}}
	if err := contain.Run(func() { r.visitor.ServeHTTP(response, call) }); err != nil {
		return err // the page can show its other parts
	}
	if err := response.refusal(); err != nil || out == nil {
		return err
	}
	decoder := json.NewDecoder(&response.body)
	decoder.UseNumber() // a float64 would round large integers
	if err := decoder.Decode(out); err != nil {
		return fmt.Errorf("decode the response to %s %s: %w", method, path, err)
	}
	return nil
}

func (r *request) newCall(method, path string, body any) (*http.Request, error) {
	var content io.Reader = http.NoBody
	if body != nil {
		encoded, err := json.Marshal(body)
		if err != nil {
			return nil, statusError(http.StatusBadRequest, "cannot encode the request: %v", err)
		}
		content = bytes.NewReader(encoded)
	}
	call, err := http.NewRequestWithContext(r.Context(), method, path, content)
	if err != nil {
		return nil, err
	}
	if body != nil {
		call.Header.Set("Content-Type", "application/json")
	}
	call.Host, call.RemoteAddr, call.TLS = r.Host, r.RemoteAddr, r.TLS
	return call, nil
}

// recorder keeps a response of /v1.
type recorder struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (w *recorder) Header() http.Header    { return w.header }
func (w *recorder) WriteHeader(status int) { w.status = cmp.Or(w.status, status) }

func (w *recorder) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.body.Write(p)
}

// refusal returns the error that the response reports; nil for a success.
func (w *recorder) refusal() error {
	if w.status < http.StatusMultipleChoices {
		return nil
	}
	var p api.Problem
	if json.Unmarshal(w.body.Bytes(), &p) != nil || p.Error == "" {
		p.Error = "the node responded with " + http.StatusText(w.status)
	}
	return &fieldError{p.Field, &api.StatusError{Status: w.status, Text: p.Error}}
}

func statusError(status int, format string, args ...any) error {
	return &api.StatusError{Status: status, Text: fmt.Sprintf(format, args...)}
}

// pass sends the response to a GET of /v1 to the browser as it is written, for a download. A
// refusal is returned instead.
func (r *request) pass(w http.ResponseWriter, path string) error { return r.pipe(w, path, nil) }

// relay sends the server-sent events of a path of /v1 to an element with data-stream. show returns
// the template and the data for an event, or "" to drop the event. The browser gets each event as a
// message whose data is HTML; IDs and comments pass, so that the browser can resume.
func (r *request) relay(w http.ResponseWriter, path string, show func(event string, data []byte) (template string, view any)) error {
	var pending []byte
	return r.pipe(w, path, func(p []byte) error {
		pending = append(pending, p...)
		for {
			event, rest, complete := bytes.Cut(pending, []byte("\n\n"))
			if !complete {
				return nil
			}
			pending = rest
			message, err := r.renderEvent(event, show)
			if err != nil {
				return err
			}
			if _, err := w.Write(message); err != nil {
				return err
			}
		}
	})
}

func (r *request) renderEvent(event []byte, show func(string, []byte) (string, any)) ([]byte, error) {
	var message, html bytes.Buffer
	var name string
	var data [][]byte
	for line := range bytes.SplitSeq(event, []byte("\n")) {
		switch field, value, _ := bytes.Cut(line, []byte(": ")); string(field) {
		case "event":
			name = string(value)
		case "data":
			data = append(data, value)
		default:
			message.Write(line)
			message.WriteByte('\n')
		}
	}
	if data != nil {
		if template, view := show(name, bytes.Join(data, []byte("\n"))); template != "" {
			if err := execute(r.console.templates, &html, template, view); err != nil {
				return nil, err
			}
			// A carriage return in a user's text would end the line, too.
			message.WriteString("data: " + strings.NewReplacer("\n", "\ndata: ", "\r", "&#13;").Replace(string(r.offerLinks(html.Bytes()))) + "\n")
		}
	}
	message.WriteByte('\n')
	return message.Bytes(), nil
}

// pipe passes a successful response to w, through write unless write is nil.
func (r *request) pipe(w http.ResponseWriter, path string, write func([]byte) error) error {
	call, err := r.newCall(http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	// After a pause, the script opens a new stream. It cannot set the header Last-Event-ID for
	// that, so it sends a parameter.
	if id := cmp.Or(r.Header.Get("Last-Event-ID"), r.param("last_event_id")); id != "" {
		call.Header.Set("Last-Event-ID", id)
	}
	if write != nil {
		call.Header.Set("Accept", "text/event-stream")
	}
	p := &pipe{recorder: recorder{header: http.Header{}}, browser: w, write: write}
	r.visitor.ServeHTTP(p, call)
	p.WriteHeader(http.StatusOK)
	api.AddWarnings(w.Header(), http.TrailerPrefix, p.header[http.TrailerPrefix+api.WarningHeader])
	return p.refusal()
}

// pipe passes a successful response to the browser, and records a refusal.
type pipe struct {
	recorder
	browser http.ResponseWriter
	write   func([]byte) error
}

// Unwrap lets the handler set the deadlines of the browser's connection.
func (p *pipe) Unwrap() http.ResponseWriter { return p.browser }

func (p *pipe) WriteHeader(status int) {
	if p.status != 0 {
		return
	}
	if p.status = status; status == http.StatusOK {
		maps.Copy(p.browser.Header(), p.header)
		if p.write != nil {
			p.browser.Header().Del("Content-Length")
		}
		p.browser.WriteHeader(status)
	}
}

func (p *pipe) Write(data []byte) (int, error) {
	switch p.WriteHeader(http.StatusOK); {
	case p.status != http.StatusOK:
		return p.body.Write(data)
	case p.write != nil:
		return len(data), p.write(data)
	}
	return p.browser.Write(data)
}

func (p *pipe) FlushError() error {
	if p.WriteHeader(http.StatusOK); p.status != http.StatusOK {
		return nil
	}
	return http.NewResponseController(p.browser).Flush()
}
