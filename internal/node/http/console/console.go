package console

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"chronik/internal/base/chans"
	"chronik/internal/base/contain"
	"chronik/internal/node/http/api"
)

// Path is where the console is mounted.
const Path = "/console/"

// SessionCookie is the name of the cookie that holds the result of [Node.Login].
const SessionCookie = "chronik-session"

// ErrLoginNeeded leads a visitor to the login page.
var ErrLoginNeeded = errors.New("log in to use the console")

// Ending is why a session has ended without a logout. As an error, it leads to the login page.
type Ending string

// The reasons are a fixed set, because they are passed in the URL of the login page.
const (
	SessionExpired Ending = "expired"
	UserGone       Ending = "user"
	TokenGone      Ending = "token"
	SignOnExpired  Ending = "sso"
)

var endings = map[Ending]string{
	SessionExpired: "your session has expired",
	UserGone:       "your session has ended, because your user was removed or its password was changed",
	TokenGone:      "your session has ended, because your token has expired or was removed",
	SignOnExpired:  "your single sign-on has expired",
}

func (e Ending) Error() string { return endings[e] }

// Is makes errors.Is match an Ending with [ErrLoginNeeded].
func (e Ending) Is(target error) bool { return target == ErrLoginNeeded }

// Node identifies visitors. An error of a method is shown to the visitor, with the status of
// an [api.StatusError] if it is one.
type Node interface {
	// Visitor identifies the browser by its session cookie or its certificate, or as anonymous.
	Visitor(r *http.Request) (Visitor, error)
	// Accepts reports what the login page should ask for.
	Accepts() (passwords, tokens bool)
	// Login checks a user's password, or a token (user is empty), and returns the value of a
	// session cookie.
	Login(r *http.Request, user, secret string) (session string, err error)
	// Logout ends the sessions in the request's cookies, so that copies of those cookies stop
	// working too.
	Logout(r *http.Request) error
	// InImage reports whether the node runs in the container image, where some advice differs.
	InImage() bool

	// SignOnURL returns the URL of [SignOnPage]; "" if the node has no single sign-on.
	SignOnURL() string
	// BeginSignOn returns the provider's login page. It keeps its state and next in a cookie.
	BeginSignOn(w http.ResponseWriter, r *http.Request, next string) (provider string, err error)
	// FinishSignOn checks a request for [CallbackPage], and returns a session as Login does. If
	// there is no login to finish, the session may be empty; the node has then chosen next.
	FinishSignOn(w http.ResponseWriter, r *http.Request) (session, next string, err error)
}

// Visitor is a user of the console.
type Visitor interface {
	// Name is empty for an anonymous visitor.
	Name() string
	// Ended returns why an anonymous visitor has lost their session; "" if they have not.
	Ended() Ending
	// ReadOnly returns why the visitor can change nothing here; "" if the ACLs decide.
	ReadOnly() string
	// Handler runs a request to /v1 as the visitor, inside the process. The request has the
	// browser's context, Host, RemoteAddr and TLS state, and none of its credentials. The
	// handler logs its own panics.
	http.Handler
}

const (
	policy        = "default-src 'self'; frame-ancestors 'none'; form-action 'self'; base-uri 'none'"
	formMaxBytes  = 8 << 20
	loginMaxBytes = 64 << 10 // maximum size of the login form, which anyone may send
)

type console struct {
	node      Node
	version   string
	origins   *http.CrossOriginProtection
	routes    map[string]route
	templates *templates
	sent      sentForms
}

// New returns the handler of [Path], with and without the last slash. The handler builds its routes
// and parses its templates at the first request.
func New(node Node, version string) http.Handler {
	get := sync.OnceValue(func() *console { return newConsole(node, version, allRoutes()) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { get().ServeHTTP(w, r) })
}

func newConsole(node Node, version string, routes []route) *console {
	c := &console{
		node: node, version: version, origins: http.NewCrossOriginProtection(),
		routes: map[string]route{}, templates: parseTemplates(),
	}
	for _, r := range routes {
		c.routes[r.path] = r
	}
	return c
}

func (c *console) ServeHTTP(w http.ResponseWriter, hr *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")

	path, below := strings.CutPrefix(hr.URL.Path, Path)
	r := &request{Request: hr, console: c, path: path, verdicts: new(verdicts)}
	r.health = chans.OnceValue(r.loadHealth)
	var err error
	switch {
	case !below:
		redirect(w, "console/")
	case strings.HasPrefix(path, "static/"):
		err = serveStatic(w, r)
	case strings.Contains(path, "/"):
		err = r.notFound()
	default:
		err = c.serve(w, r)
	}
	if err != nil {
		r.fail(w, err)
	}
}

func (c *console) serve(w http.ResponseWriter, r *request) error {
	if err := c.origins.Check(r.Request); err != nil {
		return statusError(http.StatusForbidden, "the request comes from another site: %v; "+
			"a proxy must pass on the header Host, or the node needs the key http.public.url", err)
	}
	switch r.path {
	case "login":
		return c.login(w, r)
	case "logout":
		return c.logout(w, r)
	case SignOnPage, CallbackPage:
		return c.signOn(w, r)
	}
	visitor, err := c.node.Visitor(r.Request)
	if errors.Is(err, ErrLoginNeeded) && r.Header.Get("Accept") == "text/event-stream" {
		// A stream cannot show the login page. This status closes it, and the script reloads.
		w.WriteHeader(http.StatusNoContent)
		return nil
	} else if errors.Is(err, ErrLoginNeeded) {
		ended, _ := errors.AsType[Ending](err)
		login := href("login", "next", r.with(), "ended", string(ended))
		if r.Method == http.MethodPost {
			login = href(login, "unsent", true)
		}
		redirect(w, login)
		return nil
	} else if err != nil {
		return orStatus(err, http.StatusForbidden)
	}
	r.visitor = visitor
	if err := r.parseForm(w, formMaxBytes); err != nil {
		return err
	}

	route, found := c.routes[r.path]
	r.section = route.section
	switch {
	case r.Method == http.MethodGet && r.Header.Get(frameHeader) != "":
		r.render(w, &page{})
		return nil
	case !found:
		return r.notFound()
	case route.action != nil && r.Method == http.MethodPost:
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return wrongMethod(w, r, "GET, HEAD")
	}
	if route.raw != nil {
		return route.raw(w, r)
	}
	if r.Method != http.MethodPost { // after a change, the frame shows the health that results from it
		var loading contain.Group
		defer loading.Wait()
		loading.Go(func() { r.health() }) // meanwhile, so that a silent node delays the page only once
	}
	var p *page
	if route.action != nil {
		p, err = runAction(r, route.action)
	} else {
		p, err = route.page(r)
	}
	if err != nil {
		return err
	}
	r.render(w, p)
	return nil
}

// redirect sends a redirect with a relative location. http.Redirect would make the location
// absolute, without the path prefix of a proxy.
func redirect(w http.ResponseWriter, location string) {
	w.Header().Set("Location", location)
	w.WriteHeader(http.StatusSeeOther)
}

func wrongMethod(w http.ResponseWriter, r *request, allowed string) error {
	w.Header().Set("Allow", allowed)
	return statusError(http.StatusMethodNotAllowed, "this page does not support %s", r.Method)
}

// orStatus gives err a status unless it has one.
func orStatus(err error, status int) error {
	if api.Status(err) != 0 {
		return err
	}
	return statusError(status, "%v", err)
}

// route is one URL of the console. Exactly one of page, action and raw is set.
type route struct {
	path    string // without a slash; "" is the first page
	section string // the path of the navigation entry that the route belongs to
	page    func(*request) (*page, error)
	action  func(*request) (*form, error)
	// raw serves a stream, a download or a redirect. An error leads to the error page, so raw must
	// not return one after it has begun to write.
	raw func(http.ResponseWriter, *request) error
	// needs lists the /v1 requests that the route depends on. Links to the route are hidden from
	// visitors who may not make them; see the package comment.
	needs needs
	// instead is the route that links lead to for visitors who fail needs, if the link's only
	// parameter is a name.
	instead string
}

func allRoutes() []route {
	return slices.Concat(
		overviewRoutes(), nodeRoutes(), topicRoutes(), recordRoutes(), produceRoutes(), groupRoutes(),
		explainRoutes(), readerRoutes(), queueRoutes(), schemaRoutes(), tableRoutes(), bucketRoutes(), linkRoutes(), accessRoutes(),
		configRoutes(), eraseRoutes(),
	)
}

// Patterns returns the console's routes as "METHOD PATH". The form of an action has both methods.
func Patterns() (all []string) {
	for _, r := range allRoutes() {
		all = append(all, "GET "+Path+r.path)
		if r.action != nil {
			all = append(all, "POST "+Path+r.path)
		}
	}
	return all
}

// section is an entry of the navigation.
type section struct {
	Heading string // starts a new group of entries
	Path    string
	Label   string
	Key     string // keyboard shortcut: "g" followed by this key opens the section
	Icon    string // an SVG path in a 16 by 16 square
}

var sections = []section{
	{"", "", "Overview", "o", "M1.5 8.5h3l2-5.5 3 10 2-4.5h3"},
	{"", "timeline", "Timeline", "e", "M8 1.8a6.2 6.2 0 1 0 .01 0M8 4.5V8l2.5 1.5"},
	{"", "clients", "Clients", "c", "M1.5 6h4v4h-4zM10.5 2h4v4h-4zM10.5 10h4v4h-4zM5.5 8H8m2.5-4H8v8h2.5"},
	{"", "client-metrics", "Client metrics", "v", "M2 2v12h12M5.5 11V8M9 11V4M12.5 11V6.5"},

	{"Data", "topics", "Topics", "t", "M2 4h12M2 8h12M2 12h7"},
	{"", "trace", "Trace", "k", "M7 2a5 5 0 1 0 .01 0M10.7 10.7 14 14"},
	{"", "groups", "Groups", "g", "M6 2.5a2.5 2.5 0 1 0 .01 0M1.5 14a4.5 4.5 0 0 1 9 0M11 3a2.3 2.3 0 0 1 0 4.4M12.5 10.3q2 1.2 2 3.7"},
	{"", "transactions", "Transactions", "x", "M2 5h11l-2.5-2.5M14 11H3l2.5 2.5"},
	{"", "schemas", "Schemas", "s", "M6 2Q4 2 4 4v2q0 2-2 2 2 0 2 2v2q0 2 2 2M10 2q2 0 2 2v2q0 2 2 2-2 0-2 2v2q0 2-2 2"},
	{"", "tables", "Tables", "i", "M2 3h12v10H2zM2 6.5h12M6.5 6.5V13"},

	{"Cluster", "nodes", "Nodes", "n", "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.5M4.5 11.25h.5"},
	{"", "racks", "Racks", "z", "M1.5 3h4v10h-4zM10.5 3h4v10h-4zM5.5 6h5M5.5 10h5"},
	{"", "moves", "Moves", "m", "M2 3v10M5 8h9l-3-3m3 3-3 3"},
	{"", "backups", "Backups", "b", "M1.5 3h13v3h-13zM3 6v7.5h10V6M6.5 9h3"},
	{"", "region", "Second region", "r", "M8 1.8a6.2 6.2 0 1 0 .01 0M2 8h12M8 2q-5 6 0 12 5-6 0-12"},
	{"", "links", "Links", "l", "M10 2.5h4v11h-4M1.5 8h9L8 5.5M10.5 8 8 10.5"},

	{"Access", "users", "Users", "u", "M8 2a2.8 2.8 0 1 0 .01 0M2.5 14.5a5.5 4.5 0 0 1 11 0"},
	{"", "acls", "ACLs", "a", "M8 1.5 2.5 3.5V8q0 4.5 5.5 6.5 5.5-2 5.5-6.5V3.5zM5.8 8l1.6 1.6 3-3.2"},
	{"", "quotas", "Quotas", "q", "M3 13a6.4 6.4 0 1 1 10 0M8 9.5 10.8 6"},
}

func (c *console) login(w http.ResponseWriter, r *request) error {
	if err := r.parseForm(w, loginMaxBytes); err != nil {
		return err
	}
	passwords, tokens := c.node.Accepts()
	view := struct {
		URL, User string
		Asks      bool   // the form has fields
		Token     bool   // it asks for a token, not for a password
		Other     string // the URL of the form for the other of the two
		SignOn    string // the URL that begins single sign-on
		Err       error
	}{URL: r.with(), User: r.PostForm.Get("user"), Asks: passwords || tokens, Token: !passwords || r.param("with") == "token"}
	if view.Token && passwords {
		view.Other = r.with("with", "")
	} else if !view.Token && tokens {
		view.Other = r.with("with", "token")
	}
	if address := c.node.SignOnURL(); address != "" {
		view.SignOn = href(address, "next", r.param("next"))
	}
	p := &page{Title: "Log in", Template: "login", Data: &view}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		why := endings[Ending(r.param("ended"))]
		if r.param("unsent") != "" {
			why = cmp.Or(why, "your session has ended") + ", so nothing was changed: log in, and send the form again"
		} else if Ending(r.param("ended")) == SignOnExpired && view.SignOn != "" {
			r.proceed(w, view.SignOn) // tokens last minutes, and the provider's own session for hours
			return nil
		}
		if why != "" {
			view.Err = errors.New(why)
		}
	case http.MethodPost:
		session, err := c.node.Login(r.Request, view.User, r.PostForm.Get("secret"))
		if err == nil {
			setSession(w, r, session)
			redirect(w, c.ownPage(r.param("next")))
			return nil
		}
		view.Err, p.Status = err, statusOf(orStatus(err, http.StatusForbidden))
	default:
		return wrongMethod(w, r, "GET, HEAD, POST")
	}
	r.render(w, p)
	return nil
}

func (c *console) logout(w http.ResponseWriter, r *request) error {
	if r.Method != http.MethodPost {
		return wrongMethod(w, r, "POST")
	}
	setSession(w, r, "")
	if err := c.node.Logout(r.Request); err != nil {
		return statusError(statusOf(err), "this browser is logged out, but a copy of its cookie may still work: %v", err)
	}
	redirect(w, "login")
	return nil
}

// ownPage returns target if it is a page of the console, else the first page, so that a link to the
// login page cannot lead to another site.
func (c *console) ownPage(target string) string {
	path, given, _ := strings.Cut(target, "?")
	query, err := url.ParseQuery(given)
	if _, found := c.routes[path]; !found || path == "" || err != nil {
		return "./"
	}
	return href(path + "?" + query.Encode())
}
