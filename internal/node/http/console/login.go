package console

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
)

func (c *console) login(w http.ResponseWriter, r *request) error {
	if err := r.parseForm(w, loginMaxBytes); err != nil {
		return err
	}
	view := struct {
		URL, User string
		Token     bool // the form asks for a token, not for a password
		Other     string
		Err       error
	}{URL: r.with(), User: r.PostForm.Get("user"), Token: r.param("with") == "token", Other: r.with("with", "token")}
	if view.Token {
		view.Other = r.with("with", "")
	}
	p := &page{Title: "Log in", Template: "login", Data: &view}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		if r.param("unsent") != "" {
			view.Err = errors.New("your session has ended, so nothing was changed: log in, and send the form again")
		}
	case http.MethodPost:
		session, err := c.node.Login(r.Request, view.User, r.PostForm.Get("secret"))
		if err == nil {
			http.SetCookie(w, sessionCookie(r, session))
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
	cookie := sessionCookie(r, "")
	cookie.MaxAge = -1
	http.SetCookie(w, cookie)
	if err := c.node.Logout(r.Request); err != nil {
		return statusError(statusOf(err), "this browser is logged out, but a copy of its cookie may still work: %v", err)
	}
	redirect(w, "login")
	return nil
}

// sessionCookie has no path. The browser then chooses the console's directory, with the prefix of
// any proxy.
func sessionCookie(r *request, value string) *http.Cookie {
	return &http.Cookie{
		Name: SessionCookie, Value: value, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https",
	}
}

// ownPage returns target if it is a page of the console, else the first page, so that a link to the
// login page cannot lead to another site.
func (c *console) ownPage(target string) string {
	path, given, _ := strings.Cut(target, "?")
	query, err := url.ParseQuery(given)
	if _, found := c.routes[path]; !found || path == "" || err != nil {
		return "./"
	}
	return link(path + "?" + query.Encode())
}
