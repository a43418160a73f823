package console

import (
	"bytes"
	"cmp"
	"maps"
	"net/http"
	"strings"
)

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
			if err := r.console.templates.ExecuteTemplate(&html, template, view); err != nil {
				return nil, err
			}
			// A carriage return in a user's text would end the line, too.
			message.WriteString("data: " + strings.NewReplacer("\n", "\ndata: ", "\r", "&#13;").Replace(html.String()) + "\n")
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
	// After a pause the script opens a new stream, for which it cannot set the header.
	if id := cmp.Or(r.Header.Get("Last-Event-ID"), r.param("last_event_id")); id != "" {
		call.Header.Set("Last-Event-ID", id)
	}
	if write != nil {
		call.Header.Set("Accept", "text/event-stream")
	}
	p := &pipe{recorder: recorder{header: http.Header{}}, browser: w, write: write}
	r.visitor.ServeHTTP(p, call)
	p.WriteHeader(http.StatusOK)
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
