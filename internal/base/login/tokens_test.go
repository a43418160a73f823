package login

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/oauth2"

	"chronik/internal/base/clock"
)

// answering is a transport that calls a handler.
type answering http.HandlerFunc

func (h answering) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

func TestTokensAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int64
		server := answering(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if _, secret, _ := r.BasicAuth(); secret != "right" {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			fmt.Fprintf(w, `{"access_token":"%d","expires_in":%s}`, issued.Add(1), r.FormValue("scope"))
		})
		ctx := context.WithValue(t.Context(), oauth2.HTTPClient, &http.Client{Transport: server})
		began := time.Now()
		tokens := &Tokens{Clock: clock.System{}}
		for _, step := range []struct {
			second                  int64
			secret, lifetime, token string
		}{
			{0, "right", "3600", "1"},
			{0, "wrong", "3600", ""},
			{0, "right", "100", "2"},
			{0, "right", "0", "3"},
			{10, "right", "100", "2"},
			{29, "right", "0", "3"},
			{30, "right", "0", "4"},
			{50, "right", "100", "5"},
			{59, "right", "3600", "1"},
			{60, "right", "3600", "6"},
		} {
			time.Sleep(time.Duration(step.second)*time.Second - time.Since(began))
			token, err := tokens.Get(ctx, &Issuer{"http://issuer.test", "link", step.secret, []string{step.lifetime}})
			if token != step.token || (err != nil) != (token == "") {
				t.Errorf("%+v: token %q, %v", step, token, err)
			}
		}
	})
}
