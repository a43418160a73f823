package console

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"hash/crc32"
	"html/template"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strconv"
	"time"

	"chronik/internal/node/http/api"
)

//go:embed templates static
var files embed.FS

// sendMax is the time in which a browser must have read a page.
const sendMax = 30 * time.Second

type templates = template.Template

// execute runs a template. The library turns a panic in one of the template's functions into an
// error, so execute raises a run-time error again, to have it reported as the bug that it is.
func execute(t *templates, w io.Writer, name string, data any) error {
	err := t.ExecuteTemplate(w, name, data)
	if _, bug := errors.AsType[runtime.Error](err); bug {
		panic(err)
	}
	return err
}

func parseTemplates() *templates {
	return template.Must(template.New("").Funcs(functions()).ParseFS(files, "templates/*.html"))
}

// page is the result of a route. The layout renders every field except Data, which is passed to
// Template.
type page struct {
	Title    string
	Subtitle string
	Badges   []badge  // shown beside the title
	Crumbs   []anchor // breadcrumbs: the pages above this one
	Buttons  []anchor // links to actions
	Tabs     []anchor
	Command  string // the equivalent command line, shown below the page
	Template string
	Data     any
	Status   int // 0 means 200

	more []fragment // further fragments, rendered after Template
}

// fragment is a template with its data. A template cannot call another whose name is a value, so a
// page is a sequence of fragments.
type fragment struct {
	template string // "" for none
	data     any
}

// anchor is a link, a tab or a button.
type anchor struct {
	Label, URL string
	Current    bool
	Tone       string // a button's style: "primary", "danger" or ""
}

// badge is a small label that shows a state.
type badge struct {
	Tone string // "ok", "warn", "bad", "info" or ""
	Text string
}

// frame is the data of the layout.
type frame struct {
	*page
	Root     string // the URL of the first page
	Version  string
	Sections []section // nil on pages for unknown visitors
	Section  string
	User     string
	ReadOnly string
	Ended    string // why the visitor has become anonymous
	Session  bool   // the visitor can log out
	Login    string // the URL of the login page
	Outlook  outlook
}

func (r *request) render(w http.ResponseWriter, p *page) {
	f := frame{page: p, Root: r.root(), Version: r.console.version, Section: r.section}
	if r.visitor != nil {
		_, err := r.Cookie(SessionCookie)
		f.User, f.ReadOnly, f.Session = r.visitor.Name(), r.visitor.ReadOnly(), err == nil
		f.Ended = endings[r.visitor.Ended()]
		f.Sections, f.Login = r.offerFrame(p), href("login", "next", r.with())
		f.Outlook = r.outlook()
	}
	var html bytes.Buffer
	for _, each := range slices.Concat([]fragment{{"top", f}, {p.Template, p.Data}}, p.more, []fragment{{"bottom", f}}) {
		if each.template == "" {
			continue
		}
		if err := execute(r.console.templates, &html, each.template, each.data); err != nil {
			http.Error(w, "cannot render the page: "+err.Error(), http.StatusInternalServerError)
			return
		}
	}
	text := html.Bytes()
	if r.visitor != nil {
		text = r.offerLinks(text)
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendMax)) // not every writer has deadlines
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(cmp.Or(p.Status, http.StatusOK))
	_, _ = w.Write(text) // an error means that the browser has disconnected
}

// fail shows the error page.
func (r *request) fail(w http.ResponseWriter, err error) {
	status := statusOf(err)
	view := struct {
		Err         error
		Root, Login string
	}{Err: err, Root: r.root()}
	title := "Something went wrong"
	switch status {
	case http.StatusForbidden:
		title = "Not allowed"
		if r.visitor != nil {
			view.Login = href("login", "next", r.with())
		}
	case http.StatusNotFound:
		title = "Not found"
	case http.StatusBadRequest, http.StatusMethodNotAllowed:
		title = "Invalid request"
	case http.StatusServiceUnavailable, http.StatusGatewayTimeout, http.StatusTooManyRequests:
		title = "Not available right now"
	}
	r.render(w, &page{Title: title, Template: "error", Data: view, Status: status})
}

// statusOf returns the status of a page that reports err.
func statusOf(err error) int {
	status := cmp.Or(api.Status(err), http.StatusInternalServerError)
	switch {
	case status == http.StatusUnauthorized: // the console asks for credentials with a form
		return http.StatusForbidden
	case status < http.StatusBadRequest: // an empty name has led to a redirect of /v1
		return http.StatusNotFound
	}
	return status
}

func serveStatic(w http.ResponseWriter, r *request) error {
	content, err := files.ReadFile(r.path)
	if err != nil {
		return r.notFound()
	}
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("ETag", fmt.Sprintf(`"%08x"`, crc32.ChecksumIEEE(content)))
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendMax))
	http.ServeContent(w, r.Request, r.path, time.Time{}, bytes.NewReader(content))
	return nil
}

// pageRows is the number of rows on a page of a list.
const pageRows = 50

// pager is the data of the template "pager". Empty URLs are left out.
type pager struct {
	Summary               string
	First, Previous, Next string
}

// pagerAfter returns the pager of a list that /v1 continues with the parameter "after". The page
// has the same parameter. next is empty on the last page.
func (r *request) pagerAfter(next, summary string) pager {
	p := pager{Summary: summary}
	if r.param("after") != "" {
		p.First = r.with("after", "")
	}
	if next != "" {
		p.Next = r.with("after", next)
	}
	return p
}

// paginate returns the rows that the parameter "page" selects from a complete list.
func paginate[T any](r *request, rows []T) ([]T, pager) {
	if len(rows) <= pageRows {
		return rows, pager{}
	}
	last := (len(rows) + pageRows - 1) / pageRows
	n, _ := strconv.Atoi(r.param("page")) // an invalid value selects the first page
	n = min(max(n, 1), last)
	from, to := (n-1)*pageRows, min(n*pageRows, len(rows))
	p := pager{Summary: fmt.Sprintf("%s to %s of %s", count(from+1), count(to), count(len(rows)))}
	if n > 1 {
		p.First, p.Previous = r.with("page", ""), r.with("page", n-1)
	}
	if n < last {
		p.Next = r.with("page", n+1)
	}
	return rows[from:to], p
}

// filter is the data of the template "filter": a box for the parameter "q".
type filter struct {
	Label, Value string
	Keep         url.Values // the other parameters of the page
}

func (r *request) filter(label string) filter {
	keep := r.URL.Query()
	for _, name := range []string{"q", "after", "page"} {
		keep.Del(name)
	}
	return filter{Label: label, Value: r.param("q"), Keep: keep}
}
