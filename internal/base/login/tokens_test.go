package login

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/clock"
)

type setClock struct {
	clock.Clock
	now time.Time
}

func (c *setClock) Now() time.Time { return c.now }

func TestTokensAreShared(t *testing.T) {
	var issued atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if _, secret, _ := r.BasicAuth(); secret != "right" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		fmt.Fprintf(w, `{"access_token":"%d","expires_in":%s}`, issued.Add(1), r.FormValue("scope"))
	}))
	defer server.Close()
	at := &setClock{}
	tokens := &Tokens{Clock: at}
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
		at.now = time.Unix(step.second, 0)
		token, err := tokens.Get(t.Context(), &Issuer{server.URL, "link", step.secret, []string{step.lifetime}})
		if token != step.token || (err != nil) != (token == "") {
			t.Errorf("%+v: token %q, %v", step, token, err)
		}
	}
}
