package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/console"
	"chronik/internal/testing/testkit"
)

// withSecret is metadata with the cluster's secret, which sessions need.
type withSecret struct{ Metadata }

func (m withSecret) Image() *metadata.Image {
	img := m.Metadata.Image()
	created := &pb.SecretCreated{Secret: make([]byte, metadata.SecretBytes)}
	img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_SecretCreated{SecretCreated: created}}}})
	return img
}

func TestLiveViewEndsWithSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		c := s.node.Load()
		c.Metadata = withSecret{c.Metadata}
		mux := http.NewServeMux()
		mux.HandleFunc("GET /v1/stream", func(_ http.ResponseWriter, r *http.Request) {
			if err := os.WriteFile(s.opts.Tokens, nil, 0o600); err != nil {
				t.Error(err)
			}
			<-r.Context().Done()
		})
		node, browser := visitors{s, c.guarded(mux, map[string]bool{"GET /v1/stream": true})}, sent()
		session, err := node.Login(browser, "", "token-of-alice-20-bytes")
		if err != nil {
			t.Fatal(err)
		}
		browser.AddCookie(&http.Cookie{Name: console.SessionCookie, Value: session})
		v, err := node.Visitor(browser)
		if err != nil || v.Name() != "alice" {
			t.Fatalf("visitor %v, %v", v, err)
		}
		ctx, w := testkit.Context(t, time.Minute), httptest.NewRecorder()
		if v.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/stream", nil)); ctx.Err() != nil || w.Code != 200 {
			t.Errorf("status %d; the stream has outlived the token: %v", w.Code, ctx.Err())
		}
	})
}

// The first page loads the lags in another goroutine.
func TestPanicBehindConsole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		r, w := httptest.NewRequest(http.MethodGet, "http://127.0.0.1"+console.Path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer token-of-alice-20-bytes")
		s.withConsole(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(testkit.Injected) })).ServeHTTP(w, r)
		if page := w.Body.String(); !strings.Contains(page, "Internal error") || strings.Contains(page, testkit.Injected) {
			t.Errorf("the page: %s", page)
		}
	})
}

// However often a user logs out, the list stays short, and no session comes back.
func TestLogoutsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var own ownLogouts
		var ended []auth.Ticket
		for i := range 3 * logoutsMax {
			time.Sleep(time.Duration(i%3) * time.Second)
			ticket := auth.Ticket{ID: fmt.Sprint(i), Expires: time.Now().Add(sessionMax - time.Duration(i%7)*time.Second)}
			own.add("User:a", ticket)
			ended = append(ended, ticket)
			for _, ticket := range ended {
				if !own.end("User:a", ticket) || own.end("User:b", ticket) {
					t.Fatalf("after %d logouts: ticket %s", i+1, ticket.ID)
				}
			}
			if n := len(own.mu.byPrincipal["User:a"]); n > logoutsMax {
				t.Fatalf("%d entries", n)
			}
		}
		if own.end("User:a", auth.Ticket{ID: "new", Expires: time.Now().Add(sessionMax)}) {
			t.Error("a new session has ended")
		}
		time.Sleep(sessionMax)
		if own.add("User:a", auth.Ticket{ID: "last", Expires: time.Now().Add(sessionMax)}); len(own.mu.byPrincipal["User:a"]) != 1 {
			t.Errorf("expired entries stay: %v", own.mu.byPrincipal)
		}
	})
}

// Concurrent guesses, also from all addresses of an IPv6 network, share one budget. Concurrent
// right logins all pass.
func TestConcurrentLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		s.opts.LoginFailures = 10
		for _, wrong := range []bool{false, true} {
			var checked atomic.Int32
			var all sync.WaitGroup
			for i := range 100 {
				attempt := failedLogin{remote: netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i))}
				all.Go(func() {
					_, _ = s.limitLogin(httptest.NewRequest("GET", "/", nil), attempt, fmt.Sprint(wrong, i), func() (*login, error) {
						checked.Add(1)
						if time.Sleep(100 * time.Millisecond); wrong {
							return nil, s.refuseLogin(attempt, 401, wrongPassword)
						}
						return anonymousLogin(), nil
					})
				})
			}
			all.Wait()
			if n := checked.Load(); wrong && (n < 10 || n >= 10+checksMax) || !wrong && n != 100 {
				t.Errorf("wrong %v: %d checks", wrong, n)
			}
		}
		for i := range 2 * budgetsMax {
			s.loginLimit.budgetOf(budgetKey{from: networkOf(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}))})
		}
		kept := s.loginLimit.budgetOf(budgetKey{from: netip.MustParsePrefix("2001:db8::/64")})
		if n := len(s.loginLimit.mu.budgets); n > budgetsMax || kept.whole.IsZero() {
			t.Errorf("%d budgets; the spent one is whole at %v", n, kept.whole)
		}
	})
}
