package web

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/console"
)

const sessionMax = 12 * time.Hour // lifetime of a login to the console

// withConsole serves the console in addition to the API's routes. The console calls those routes
// with the identity of its visitor.
func (s *Server) withConsole(routes http.Handler) http.Handler {
	pages := s.inTime(console.New(visitors{s, routes}, s.opts.Version).ServeHTTP)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/console" && !strings.HasPrefix(r.URL.Path, console.Path) {
			routes.ServeHTTP(w, r)
			return
		}
		// A proxy need not pass on the host and the scheme, which the console needs to recognize
		// its own forms and to mark its cookie. Single sign-on always uses the public URL.
		signsOn := r.URL.Path == console.Path+console.SignOnPage || r.URL.Path == console.Path+console.CallbackPage
		if u := s.opts.PublicURL; u != nil && (signsOn || r.Header.Get("Origin") == originOf(u)) {
			r = r.Clone(r.Context())
			_, r.Host, _ = strings.Cut(originOf(u), "://")
			r.Header.Set("X-Forwarded-Proto", u.Scheme)
		}
		pages(w, r)
	})
}

// visitors implements [console.Node]: it gives the console's browsers their sessions.
//
// No node stores a session, so that a load balancer may send each request to another node. The
// cookie is a ticket, sealed with the cluster's secret, that has an expiry and evidence of the
// login: a proof of the password, or the token. Each request checks the evidence again. So when
// alice's password changes or her token is removed, her sessions end on all nodes without any
// message. A logout changes no credential, and needs a list; see [logouts].
type visitors struct {
	*Server
	routes http.Handler
}

// Visitor implements [console.Node].
func (n visitors) Visitor(r *http.Request) (console.Visitor, error) {
	if err := n.checkNavigation(r); err != nil {
		return nil, err
	}
	v := &visitor{visitors: n, browser: r}
	sessions := console.Sessions(r)
	if (len(sessions) > 0 || hasCredentials(r)) && n.hasLogins() {
		if n.opened() == nil {
			return nil, errStartingPage
		}
		for _, session := range sessions {
			who, ended := n.resume(r, session)
			if v.login, v.ended = who, cmp.Or(ended, v.ended); who != nil {
				return v, nil
			}
		}
		if hasCredentials(r) {
			// Ignore invalid credentials. They may be meant for a proxy, and must not keep the user
			// from the login page.
			if v.login, _ = n.authenticate(r); v.login != nil {
				return v, nil
			}
		}
	}
	loginNeeded := console.ErrLoginNeeded
	if v.ended != "" {
		loginNeeded = v.ended
	}
	hasUsers := len(n.opts.Passwords) > 0 || n.opts.SignOn != nil
	if !n.admitsAnonymous(r) && (hasUsers || n.opts.AuthorizeReads || n.opts.KafkaAdmits != nil && n.hasLogins() && !n.opts.KafkaAdmits(false)) {
		return nil, loginNeeded
	}
	if err := n.foreignHost(r); err != nil {
		if n.hasLogins() {
			return nil, loginNeeded
		}
		return nil, n.turnAway(r, err)
	}
	return v, nil
}

// InImage implements [console.Node].
func (visitors) InImage() bool { return inImage() }

// checkNavigation lets other sites link to the console, but not load it in the background.
func (n visitors) checkNavigation(r *http.Request) error {
	if site := r.Header.Get("Sec-Fetch-Site"); strings.HasSuffix(site, "-site") && r.Header.Get("Sec-Fetch-Mode") != "navigate" {
		return n.turnAway(r, refuseForeign("the request comes from another site"))
	}
	return nil
}

// turnAway records a refusal, and returns it as an error for the console.
func (n visitors) turnAway(r *http.Request, err error) error {
	refused := RefusalOf(err)
	if refused.Status == http.StatusUnauthorized || refused.Status == http.StatusForbidden {
		n.recordRefusal(r, err)
	}
	return &api.StatusError{Status: refused.Status, Text: refused.Problem.Error}
}

// Accepts implements [console.Node]. Users with passwords can read even if no Kafka listener has a
// mechanism for them.
func (n visitors) Accepts() (passwords, tokens bool) {
	passwords = !n.opts.PasswordsOnlyRead || n.opened() == nil || slices.ContainsFunc(n.opts.Passwords, (*auth.Authenticator).HasUsers)
	return passwords, n.opts.Tokens != "" || len(n.opts.Issuers) > 0
}

// errStartingPage is ErrStarting for visitors of the console.
var errStartingPage = &api.StatusError{Status: http.StatusServiceUnavailable, Text: ErrStarting.Error()}

// Login implements [console.Node].
func (n visitors) Login(r *http.Request, user, secret string) (string, error) {
	if n.opened() == nil {
		return "", errStartingPage
	}
	ticket := auth.Ticket{Expires: time.Now().Add(sessionMax), User: user, Evidence: []byte(strings.TrimSpace(secret))}
	var err error
	switch token := string(ticket.Evidence); {
	case user != "":
		var who *login
		if who, err = n.checkPassword(r, user, secret); err == nil {
			ticket.Evidence = who.proof
		}
	case n.isOAuth(token):
		_, err = n.checkOAuth(r, token)
	case n.opts.Tokens != "":
		_, err = n.checkToken(r, token)
	default:
		err = n.refuseLogin(failedLogin{remote: remote(r), by: byToken}, http.StatusUnauthorized, unknownToken)
	}
	if err != nil {
		return "", n.turnAway(r, err)
	}
	return n.seal(ticket)
}

// seal returns a ticket as the value for cookies. The node must have started.
func (n visitors) seal(ticket auth.Ticket) (string, error) {
	session, err := ticket.Seal(n.opened().Metadata.Image())
	switch {
	case errors.Is(err, auth.ErrNoSecret):
		return "", &api.StatusError{Status: http.StatusConflict, Text: "cannot log in: " + err.Error()}
	case len(session) > console.SessionMaxBytes:
		return "", &api.StatusError{Status: http.StatusBadRequest,
			Text: "the token is too long for cookies: give it fewer claims, or let a proxy send it in the header Authorization"}
	}
	return session, err
}

// resume returns the login of a session, or the reason why the session has ended. Both are empty
// after a logout, and for a cookie from another cluster.
func (n visitors) resume(r *http.Request, session string) (*login, console.Ending) {
	ticket, ok := auth.OpenTicket(n.opened().Metadata.Image(), session)
	current := func() bool { return time.Now().Before(ticket.Expires) }
	if !ok {
		return nil, ""
	} else if !current() {
		return nil, console.SessionExpired
	}
	who := n.loginOf(r, ticket)
	switch token, signedOn := n.signOnToken(ticket); {
	case who == nil && signedOn && n.opts.SignOn.Expired(token):
		return nil, console.SignOnExpired
	case who == nil && ticket.User != "":
		return nil, console.UserGone
	case who == nil:
		return nil, console.TokenGone
	case n.loggedOut(who.principal, ticket):
		return nil, ""
	}
	exists := who.valid
	who.valid = func() bool { return current() && exists() && !n.loggedOut(who.principal, ticket) }
	return who, ""
}

// loginOf checks a ticket's password proof or token against the current credentials, and returns
// the login, or nil.
func (n visitors) loginOf(r *http.Request, t auth.Ticket) *login {
	if t.User != "" {
		valid := func() bool {
			return slices.ContainsFunc(n.opts.Passwords, func(a *auth.Authenticator) bool { return a.Proves(t.User, t.Evidence) })
		}
		if !valid() {
			return nil
		}
		return &login{principal: auth.Principal(t.User), by: byPassword, valid: valid}
	}
	if token, ok := n.signOnToken(t); ok {
		user, grant, err := n.opts.SignOn.Check(r.Context(), token)
		if err != nil {
			return nil
		}
		return granted(user, byOAuth, grant)
	}
	token := string(t.Evidence)
	if name := n.tokenOwner(token); name != "" {
		return &login{principal: auth.Principal(name), by: byToken, valid: func() bool { return n.tokenOwner(token) == name }}
	}
	if user, grant, err := auth.CheckTokenWithAny(r.Context(), n.opts.Issuers, token); err == nil {
		return granted(user, byOAuth, grant)
	}
	return nil
}

// visitor implements [console.Visitor].
type visitor struct {
	visitors
	browser *http.Request
	login   *login // nil for an anonymous visitor
	ended   console.Ending
}

func (v *visitor) Ended() console.Ending {
	if v.login != nil {
		return ""
	}
	return v.ended
}

func (v *visitor) Name() string {
	if v.login == nil {
		return ""
	}
	return strings.TrimPrefix(v.login.principal, "User:")
}

func (v *visitor) ReadOnly() string {
	if _, err := v.allowed(v.asVisitor(&http.Request{Method: http.MethodPost, Header: http.Header{}})); err != nil {
		return err.Error()
	}
	return ""
}

func (v *visitor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	v.routes.ServeHTTP(w, v.asVisitor(r))
}

// asVisitor returns a request of the console with the visitor's identity, and no other credentials.
func (v *visitor) asVisitor(r *http.Request) *http.Request {
	r = r.Clone(as(r.Context(), caller{via: viaConsole, visitor: true, proxied: proxied(v.browser), login: v.login}))
	r.Host, r.RemoteAddr, r.TLS = v.browser.Host, v.browser.RemoteAddr, nil
	if v.browser.TLS != nil {
		r.TLS = &tls.ConnectionState{}
	}
	r.Header.Del("Authorization")
	return r
}

const (
	logoutsMax = 64
	andOlder   = "<"
	logoutMax  = 10 * time.Second // longer than an election
)

// logouts lists the sessions of one principal that have ended early. It maps the ID of each ticket
// to its expiry in seconds, after which the entry is removed. The lists are stored in the metadata,
// because deleting the cookie in the browser would leave its copies valid.
//
// Any user can add entries by logging in and out, so a list has at most logoutsMax of them. Simply
// dropping the oldest entry would revive its session. Instead, the next oldest entry gets the
// prefix andOlder, and then also ends all tickets of the principal that expire before it. A user
// who logs out that often may thus lose an old session, but never regains one.
type logouts map[string]string

func (l logouts) expiry(id string) int64 {
	seconds, _ := strconv.ParseInt(l[id], 10, 64) // the node wrote this value itself, so it parses
	return seconds
}

func (l logouts) end(t auth.Ticket) bool {
	for id := range l {
		if id == t.ID || strings.HasPrefix(id, andOlder) && t.Expires.Unix() <= l.expiry(id) {
			return true
		}
	}
	return false
}

// changes returns the updates to the list that are needed to log a ticket out; a nil value removes
// an entry. An entry is removed only once it has expired or another entry covers it, so concurrent
// logouts do not conflict.
func (l logouts) changes(t auth.Ticket, now time.Time) map[string]*string {
	values := map[string]*string{t.ID: new(strconv.FormatInt(t.Expires.Unix(), 10))}
	ids := slices.SortedFunc(maps.Keys(l), func(a, b string) int { return cmp.Or(cmp.Compare(l.expiry(a), l.expiry(b)), cmp.Compare(a, b)) })
	for i, id := range ids {
		switch left := len(ids) - i; {
		case l.expiry(id) <= now.Unix() || left >= logoutsMax:
			values[id] = nil
		case left == logoutsMax-1 && i > 0 && l.expiry(ids[i-1]) > now.Unix() && !strings.HasPrefix(id, andOlder):
			values[id], values[andOlder+id] = nil, new(l[id])
		}
	}
	return values
}

func logoutsOf(principal string) metadata.Resource {
	return metadata.Resource{Type: metadata.LogoutResource, Name: principal}
}

// ownLogouts are the logouts at this node that the cluster has not recorded.
type ownLogouts struct {
	mu struct {
		contain.Mutex
		byPrincipal map[string]logouts
	}
}

func (o *ownLogouts) add(principal string, t auth.Ticket) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.byPrincipal == nil {
		o.mu.byPrincipal = map[string]logouts{}
	}
	if o.mu.byPrincipal[principal] == nil {
		o.mu.byPrincipal[principal] = logouts{}
	}
	l := o.mu.byPrincipal[principal]
	for id, value := range l.changes(t, time.Now()) {
		if delete(l, id); value != nil {
			l[id] = *value
		}
	}
}

func (o *ownLogouts) end(principal string, t auth.Ticket) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.byPrincipal[principal].end(t)
}

func (s *Server) loggedOut(principal string, t auth.Ticket) bool {
	return logouts(s.opened().Metadata.Image().Config(logoutsOf(principal))).end(t) || s.ownLogouts.end(principal, t)
}

// Logout implements [console.Node].
func (n visitors) Logout(r *http.Request) (failed error) {
	for _, session := range console.Sessions(r) {
		c := n.opened()
		if c == nil {
			return errStartingPage
		}
		ticket, ok := auth.OpenTicket(c.Metadata.Image(), session)
		if !ok || !time.Now().Before(ticket.Expires) {
			continue
		}
		who := n.loginOf(r, ticket)
		if who == nil {
			continue
		}
		if err := c.recordLogout(r.Context(), who.principal, ticket); err != nil {
			n.opts.Logger.Warn("cannot store a logout in the cluster; only this node refuses the session, and only until it restarts", "principal", who.principal, "error", err)
			n.ownLogouts.add(who.principal, ticket)
			failed = &api.StatusError{Status: http.StatusServiceUnavailable, Text: cmp.Or(c.NoController(), *kafka.Message(err))}
		}
	}
	return failed
}

func (n *Node) recordLogout(ctx context.Context, principal string, t auth.Ticket) error {
	if n.Kafka == nil {
		return ErrStarting
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logoutMax) // the browser may be closed at once
	defer cancel()
	img, now, own := n.Metadata.Image(), wall.Confirmed(n.Kafka.Clock), logoutsOf(principal)
	cmd := metadata.SetConfig{Resource: own, Values: logouts(img.Config(own)).changes(t, now), Reason: "logout"}
	if err := n.Kafka.Store.SetConfig(ctx, cmd, false); err != nil {
		return err
	}
	// A principal may never log out again, so each logout also removes one list that has expired.
	for r := range img.ConfiguredResources() {
		l := logouts(img.Config(r))
		current := func(id string) bool { return l.expiry(id) > now.Unix() }
		if r.Type == own.Type && r != own && !slices.ContainsFunc(slices.Collect(maps.Keys(l)), current) {
			cmd = metadata.SetConfig{Resource: r, Replace: true, Base: img.Offset(), Reason: "logouts have expired"}
			if err := n.Kafka.Store.SetConfig(ctx, cmd, false); err != nil {
				n.server.opts.Logger.Warn("expired logouts were not removed; the next logout tries again", "principal", r.Name, "error", err)
			}
			break
		}
	}
	return nil
}
