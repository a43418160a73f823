//go:build integration

package archive

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"
)

// mode is how the store behaves.
type mode int32

const (
	fine  mode = iota
	busy       // every other request gets 503 SlowDown
	stuck      // requests get no response
	away       // connections end
)

// proxy is between the nodes and the store.
type proxy struct {
	endpoint string
	mode     atomic.Int32
	requests atomic.Int64
	change   atomic.Pointer[context.CancelFunc] // ends what was begun in the current mode
	begun    atomic.Pointer[context.Context]

	refused, stalled, lost atomic.Int64
}

func newProxy(t *testing.T, store string) *proxy {
	to, err := url.Parse(store)
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{}
	p.set(fine)
	forward := &httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.SetURL(to); r.Out.Host = r.In.Host }, // the host is signed
		Transport:     &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true},
		ErrorLog:      log.New(io.Discard, "", 0),
		ErrorHandler:  func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		FlushInterval: -1,
	}
	listener := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(forward, w, r) }))
	p.endpoint = listener.URL
	t.Cleanup(func() {
		p.set(away)
		listener.CloseClientConnections()
		listener.Close()
	})
	return p
}

func (p *proxy) serve(forward http.Handler, w http.ResponseWriter, r *http.Request) {
	begun := *p.begun.Load()
	n := p.requests.Add(1)
	switch mode(p.mode.Load()) {
	case busy:
		if n%2 == 0 {
			p.refused.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `<?xml version="1.0"?><Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>`)
			return
		}
	case stuck:
		p.stalled.Add(1)
		select {
		case <-begun.Done():
		case <-r.Context().Done():
		}
		panic(http.ErrAbortHandler)
	case away:
		p.lost.Add(1)
		panic(http.ErrAbortHandler)
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(begun, cancel)() // a new mode interrupts transfers
	forward.ServeHTTP(w, r.WithContext(ctx))
}

// set changes the mode. What was begun in the last one is interrupted.
func (p *proxy) set(m mode) {
	ctx, cancel := context.WithCancel(context.Background())
	p.begun.Store(&ctx)
	p.mode.Store(int32(m))
	if last := p.change.Swap(&cancel); last != nil {
		(*last)()
	}
}

// disturb changes the mode until the returned function is called. In each round the store is away
// for a given time, and then works for long enough that uploads catch up.
func (p *proxy) disturb(absence time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer p.set(fine)
		for {
			for _, phase := range []struct {
				mode
				time.Duration
			}{{fine, 10 * time.Second}, {busy, 15 * time.Second}, {fine, 5 * time.Second}, {stuck, 35 * time.Second}, {fine, 15 * time.Second}, {away, absence}, {fine, 3 * absence}} {
				p.set(phase.mode)
				select {
				case <-time.After(phase.Duration):
				case <-ctx.Done():
					return
				}
			}
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}
