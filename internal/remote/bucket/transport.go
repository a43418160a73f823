package bucket

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"

	"chronik/internal/base/clock"
)

const (
	// stallMax is how long a request may take without sending or receiving a byte. A whole transfer
	// has no limit.
	stallMax = 30 * time.Second
	// stallOfCompleteMax replaces stallMax for the request that completes a large upload, because a
	// store may copy all parts before it responds.
	stallOfCompleteMax = 10 * time.Minute
)

var (
	errStalled = errors.New("no byte was sent or received for too long")
	errLost    = errors.New("the connection was closed before the response")
)

// transport ends requests that make no progress, and records the clock skew and the retry time from
// the store's responses. It corrects requests and responses where the library and a store disagree.
type transport struct {
	under                  *http.Transport
	credentials            *credentials.Credentials // nil if there are tokens
	tokens                 *credentialCache         // of a Google identity; otherwise nil
	clock                  clock.Clock
	stall, stallOfComplete time.Duration

	google  atomic.Bool  // conditional writes are in the dialect of Google Cloud Storage
	retryAt atomic.Int64 // when the store wants to be asked again, nanoseconds since 1970
	skew    atomic.Int64 // this machine's time minus the store's, nanoseconds
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	adapted, err := t.adapt(r)
	if err != nil {
		if r.Body != nil {
			_ = r.Body.Close() // required of a RoundTripper
		}
		return nil, err
	}
	response, err := t.send(adapted)
	if err != nil {
		return nil, err
	}
	if err := checkResponse(r, response); err != nil {
		_ = response.Body.Close()
		return nil, err
	}
	if writer := response.Header.Get(googlePrefix + "Meta-" + writerKey); writer != "" {
		response.Header.Set(amazonPrefix+"Meta-"+writerKey, writer)
	}
	return response, nil
}

// adapt returns the request as the store needs it.
func (t *transport) adapt(r *http.Request) (*http.Request, error) {
	if t.tokens != nil {
		return t.withToken(r)
	}
	google := t.google.Load() && createsOnly(r)
	host, region := regionalHost(r)
	if !google && host == "" {
		return r, nil
	}
	keys, err := t.credentials.GetWithContext(&credentials.CredContext{Context: r.Context()})
	if err != nil {
		return nil, err
	}
	r = r.Clone(r.Context())
	if google {
		toGoogle(r, keys, t.clock.Now())
		return r, nil
	}
	r.Host, r.URL.Host = host, host
	return signer.SignV4(*r, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken, region), nil
}

// createsOnly reports whether a request is a PUT that must not overwrite an object.
func createsOnly(r *http.Request) bool {
	return r.Method == http.MethodPut && r.Header.Get("If-None-Match") == "*"
}

// regionalHost returns the host for a request to a region of AWS that is newer than the library,
// which sends such requests to us-east-1. The host is empty for all other requests.
func regionalHost(r *http.Request) (host, region string) {
	before, fallback := strings.CutSuffix(r.URL.Host, ".us-east-1.amazonaws.com")
	credential, signed := strings.CutSuffix(strings.Split(r.Header.Get("Authorization"), ",")[0], "/s3/aws4_request")
	region = path.Base(credential)
	if !fallback || !signed || region == "us-east-1" || !strings.HasSuffix("."+strings.TrimSuffix(before, ".dualstack"), ".s3") {
		return "", ""
	}
	return before + "." + region + ".amazonaws.com", region
}

// send sends a request, and cancels it if it stalls.
func (t *transport) send(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	limit := t.stall
	if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
		limit = t.stallOfComplete
	}
	w := &watch{limit: limit, cancel: cancel}
	w.timer = t.clock.AfterFunc(limit, func() { cancel(errStalled) })
	r = r.WithContext(ctx)
	if r.Body != nil {
		r.Body = &watchedRequest{r.Body, w, t.progressOf(ctx)}
	}
	response, err := t.under.RoundTrip(r)
	if err != nil {
		w.stop()
		switch {
		case errors.Is(context.Cause(ctx), errStalled):
			err = errStalled
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			err = errLost
		}
		return nil, err
	}
	t.note(response.Header)
	response.Body = &watchedResponse{response.Body, w, ctx}
	return response, nil
}

// retryAfterMillis are the headers in which Azure and AWS ask for a pause, in milliseconds.
var retryAfterMillis = []string{"Retry-After-Ms", "X-Ms-Retry-After-Ms", "X-Amz-Retry-After"}

func (t *transport) note(h http.Header) {
	now := t.clock.Now()
	if at, err := http.ParseTime(h.Get("Date")); err == nil {
		t.skew.Store(int64(now.Sub(at)))
	}
	for _, name := range retryAfterMillis {
		if millis, err := strconv.ParseInt(h.Get(name), 10, 32); err == nil {
			t.retryAt.Store(now.Add(time.Duration(millis) * time.Millisecond).UnixNano())
			return
		}
	}
	value := h.Get("Retry-After")
	if value == "" {
		return
	}
	at, err := http.ParseTime(value)
	if seconds, e := strconv.Atoi(value); e == nil {
		at, err = now.Add(time.Duration(seconds)*time.Second), nil
	}
	if err == nil {
		t.retryAt.Store(at.UnixNano())
	}
}

// retryAfter returns how long the store has asked clients to wait.
func (t *transport) retryAfter() time.Duration {
	return max(0, time.Duration(t.retryAt.Load()-t.clock.Now().UnixNano()))
}

// watch cancels a request after limit without progress.
type watch struct {
	limit  time.Duration
	timer  clock.Timer
	cancel context.CancelCauseFunc
}

func (w *watch) moved(n int) {
	if n > 0 {
		w.timer.Reset(w.limit)
	}
}

func (w *watch) stop() {
	w.timer.Stop()
	w.cancel(nil)
}

type watchedRequest struct {
	io.ReadCloser
	watch *watch
	sent  func()
}

func (b *watchedRequest) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.watch.moved(n)
	if n > 0 {
		b.sent()
	}
	return n, err
}

type watchedResponse struct {
	io.ReadCloser
	watch *watch
	ctx   context.Context
}

func (b *watchedResponse) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.watch.moved(n)
	if err != nil && errors.Is(context.Cause(b.ctx), errStalled) {
		err = errStalled
	}
	return n, err
}

func (b *watchedResponse) Close() error {
	err := b.ReadCloser.Close()
	b.watch.stop()
	return err
}

// The prefixes of the headers of S3 and of Google Cloud Storage.
const (
	amazonPrefix = "X-Amz-"
	googlePrefix = "X-Goog-"
)

// toGoogle translates a conditional PUT for Google Cloud Storage, which ignores If-None-Match on a
// PUT. It has its own header for the condition, but refuses it alongside the X-Amz- headers that
// S3's signature needs. So the request is signed in Google's form, with the same HMAC key.
func toGoogle(r *http.Request, keys credentials.Value, now time.Time) {
	date := now.UTC().Format("20060102T150405Z")
	const payload = "UNSIGNED-PAYLOAD"
	header := http.Header{googlePrefix + "If-Generation-Match": {"0"}, googlePrefix + "Date": {date}, googlePrefix + "Content-Sha256": {payload}}
	for name, values := range r.Header {
		if meta, ok := strings.CutPrefix(name, amazonPrefix+"Meta-"); ok {
			header[googlePrefix+"Meta-"+meta] = values
		} else if strings.HasPrefix(name, "Content-") {
			header[name] = values
		}
	}
	names := []string{"host"}
	for name := range header {
		names = append(names, strings.ToLower(name))
	}
	slices.Sort(names)
	canonical := r.Method + "\n" + s3utils.EncodePath(r.URL.Path) + "\n\n"
	for _, name := range names {
		value := header.Get(name)
		if name == "host" {
			value = r.URL.Host
		}
		canonical += name + ":" + value + "\n"
	}
	signed := strings.Join(names, ";")
	digest := sha256.Sum256([]byte(canonical + "\n" + signed + "\n" + payload))

	const algorithm = "GOOG4-HMAC-SHA256"
	scope := date[:8] + "/auto/storage/goog4_request"
	key := []byte("GOOG4" + keys.SecretAccessKey)
	for _, text := range append(strings.Split(scope, "/"), algorithm+"\n"+date+"\n"+scope+"\n"+hex.EncodeToString(digest[:])) {
		mac := hmac.New(sha256.New, key)
		_, _ = io.WriteString(mac, text) // never fails
		key = mac.Sum(nil)
	}
	header.Set("Authorization", fmt.Sprintf("%s Credential=%s/%s, SignedHeaders=%s, Signature=%x", algorithm, keys.AccessKeyID, scope, signed, key))
	header.Set("User-Agent", r.UserAgent())
	r.Header = header
}

// stream creates a large object with one request, for a store that ignores conditions at the end of
// an upload in parts. The error is errRestart if another try may succeed.
func (w *write) stream(ctx context.Context, content io.Reader, size int64) error {
	body := &streamed{content: content, left: size}
	_, err := w.s.client.PutObject(ctx, w.s.name, w.full, body, size, "", "", w.options())
	if failed := body.end(); failed != nil {
		return w.s.error(ctx, "create", w.key, &contentError{failed})
	}
	if err == nil {
		return nil
	}
	e := w.s.error(ctx, "create", w.key, err)
	if e.Kind != ErrUnavailable && status(err) != http.StatusPreconditionFailed && !w.s.renew(e) {
		return e
	}
	// The outcome is uncertain: an early refusal can look like a lost connection, and a lost
	// response like a failure.
	if done, err := w.done(ctx); done || err != nil {
		return err
	}
	if e.Kind == ErrChanged { // the conflicting object was deleted meanwhile
		return errRestart
	}
	e.Err = fmt.Errorf("%w: %w", errRestart, e.Err)
	return e
}

// streamed is the body of a request. It withholds its last bytes until the content has ended
// without an error, so that the store creates no object from content that fails.
type streamed struct {
	mu      sync.Mutex // the transport may still read after the response
	content io.Reader  // nil once end was called
	left    int64
	failed  error
}

func (s *streamed) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.left == 0:
		return 0, io.EOF
	case s.content == nil || s.failed != nil:
		return 0, io.ErrClosedPipe
	}
	n, err := s.content.Read(p[:min(int64(len(p)), s.left)])
	switch eof, last := errors.Is(err, io.EOF), int64(n) == s.left; {
	case eof && last:
		err = nil
	case eof:
		err = fmt.Errorf("%w: %d bytes are missing", io.ErrUnexpectedEOF, s.left-int64(n))
	case last && err == nil:
		err = ended(s.content)
	}
	if s.failed = err; err != nil {
		return 0, err
	}
	s.left -= int64(n)
	return n, nil
}

// end stops the transport from reading the content, and returns the content's error, if any.
func (s *streamed) end() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content = nil
	return s.failed
}
