package web

import (
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/console"
	"chronik/internal/node/http/signon"
)

const (
	// attemptCookie begins the name of the cookie of a login in progress. The state follows, so
	// that several tabs can log in at once.
	attemptCookie = "chronik-sso-"
	attemptMax    = 15 * time.Minute // the time to log in at the provider
	attemptsMax   = 8                // of one browser: proxies limit the size of its cookies
	nextMaxBytes  = 1500
	// signedOn begins the evidence of a session from single sign-on. Only there is an ID token
	// valid. The tokens of other sessions have no spaces.
	signedOn = "sso: "
)

// attempt is the content of an attemptCookie.
type attempt struct {
	signon.Attempt
	Next   []byte // as a string, JSON would escape it to a multiple of its size
	Renews string // the ID of the session that the login replaces, if any
}

// SignOnURL implements [console.Node].
func (n visitors) SignOnURL() string {
	switch {
	case n.opts.SignOn == nil:
		return ""
	case n.opts.PublicURL != nil: // the cookie must belong to the host to which the browser returns
		return n.publicConsole() + console.SignOnPage
	}
	return console.SignOnPage
}

func (n visitors) publicConsole() string {
	return strings.TrimSuffix(n.opts.PublicURL.String(), "/") + console.Path
}

// callback returns the redirect URI. A forged Host does no harm, because the provider accepts only
// registered URIs.
func (n visitors) callback(r *http.Request) string {
	switch {
	case n.opts.PublicURL != nil:
		return n.publicConsole() + console.CallbackPage
	case console.OverTLS(r):
		return "https://" + r.Host + console.Path + console.CallbackPage
	}
	return "http://" + r.Host + console.Path + console.CallbackPage
}

// BeginSignOn implements [console.Node].
func (n visitors) BeginSignOn(w http.ResponseWriter, r *http.Request, next string) (string, error) {
	if n.opened() == nil {
		return "", errStartingPage
	}
	if err := n.checkNavigation(r); err != nil {
		return "", err
	}
	begun, page, err := n.opts.SignOn.Begin(r.Context(), n.callback(r))
	if err != nil {
		n.loginFailed(failedLogin{remote: remote(r), by: byOAuth}, err.Error())
		return "", &api.StatusError{Status: http.StatusServiceUnavailable, Text: err.Error()}
	}
	if len(next) > nextMaxBytes {
		next = ""
	}
	content, _ := json.Marshal(attempt{begun, []byte(next), n.signOnSession(r)}) // cannot fail
	sealed, err := n.seal(auth.Ticket{Expires: time.Now().Add(attemptMax), Evidence: content})
	if err != nil {
		return "", err
	}
	var states []string // browsers send the oldest cookie first
	for _, cookie := range r.Cookies() {
		if state, ok := strings.CutPrefix(cookie.Name, attemptCookie); ok {
			states = append(states, state)
		}
	}
	for ; len(states) >= attemptsMax; states = states[1:] {
		setAttempt(w, r, states[0], "")
	}
	setAttempt(w, r, begun.State, sealed)
	return page, nil
}

// signOnSession returns the ID of the browser's session from single sign-on, even if its token has
// expired; "" if there is none.
func (n visitors) signOnSession(r *http.Request) string {
	for _, session := range console.Sessions(r) {
		ticket, _ := auth.OpenTicket(n.opened().Metadata.Image(), session) // empty if it is invalid
		if _, ok := n.signOnToken(ticket); ok && time.Now().Before(ticket.Expires) {
			return ticket.ID
		}
	}
	return ""
}

// setAttempt sets the cookie of an attempt, or deletes it if sealed is empty. Unlike the session,
// it must come along when the provider sends the browser back.
func setAttempt(w http.ResponseWriter, r *http.Request, state, sealed string) {
	cookie := &http.Cookie{Name: attemptCookie + state, Value: sealed, MaxAge: int(attemptMax.Seconds()),
		HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: console.OverTLS(r)}
	if sealed == "" {
		cookie.MaxAge = -1
	}
	http.SetCookie(w, cookie)
}

// takeAttempt returns the attempt that the provider responds to, if this browser has begun it.
func (n visitors) takeAttempt(w http.ResponseWriter, r *http.Request) (a attempt, ok bool) {
	state := r.URL.Query().Get("state")
	cookie, err := r.Cookie(attemptCookie + state)
	if err != nil {
		return a, false
	}
	setAttempt(w, r, state, "")
	ticket, ok := auth.OpenTicket(n.opened().Metadata.Image(), cookie.Value)
	ok = ok && time.Now().Before(ticket.Expires) && json.Unmarshal(ticket.Evidence, &a) == nil
	return a, ok
}

// FinishSignOn implements [console.Node].
func (n visitors) FinishSignOn(w http.ResponseWriter, r *http.Request) (session, next string, err error) {
	if n.opened() == nil {
		return "", "", errStartingPage
	}
	failed := failedLogin{remote: remote(r), by: byOAuth}
	a, ok := n.takeAttempt(w, r)
	switch {
	case ok:
	case n.hasSession(r): // the Back button repeats a response, or another tab has logged in
		return "", "./", nil
	case r.Header.Get("Sec-Fetch-Site") == "cross-site" && r.URL.RawQuery != "":
		return "", console.CallbackPage, nil // only the next request has the strict cookie of a session
	default:
		return "", "", n.turnAway(r, n.refuseLogin(failed, http.StatusUnauthorized,
			"the login has taken too long, or has not begun in this browser at this address ("+config.PublicURLKey+"): log in again"))
	}
	if session, err = n.redeem(r, a, failed); err != nil {
		return "", string(a.Next), n.turnAway(r, err)
	}
	n.logins.succeeded[byOAuth].Add(1)
	return session, string(a.Next), nil
}

func (n visitors) hasSession(r *http.Request) bool {
	return slices.ContainsFunc(console.Sessions(r), func(session string) bool {
		who, _ := n.resume(r, session)
		return who != nil
	})
}

// redeem returns the session for the provider's response to an attempt.
//
// Anyone can invent codes, each of which costs a request to the provider, so those count as failed
// logins. Behind a proxy, all users have one address. Therefore other failures do not count, and
// neither passwords nor the renewal of a session share the budget of new logins.
func (n visitors) redeem(r *http.Request, a attempt, failed failedLogin) (session string, err error) {
	claim := signedOn + a.Renews
	n.loginLimit.separate(failed.budgetKey(claim))
	var token string
	_, refused := n.limitLogin(r, failed, claim, func() (*login, error) {
		if token, err = n.opts.SignOn.Finish(r.Context(), a.Attempt, r.URL.Query()); errors.Is(err, signon.ErrNoTokens) {
			return nil, n.refuseLogin(failed, http.StatusUnauthorized, err.Error())
		}
		return nil, nil
	})
	if refused != nil {
		return "", refused
	}
	if err == nil {
		session, err = n.seal(auth.Ticket{Expires: time.Now().Add(sessionMax), Evidence: []byte(signedOn + token)})
	}
	if err != nil {
		return "", n.refuseLogin(failed, http.StatusUnauthorized, err.Error())
	}
	return session, nil
}

// signOnToken returns the token of a session from single sign-on.
func (n visitors) signOnToken(t auth.Ticket) (token string, ok bool) {
	token, ok = strings.CutPrefix(string(t.Evidence), signedOn)
	return token, ok && t.User == "" && n.opts.SignOn != nil
}
