package bucket

import (
	"bytes"
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"

	"chronik/internal/base/clock"
)

const (
	// stallMax is how long a request may take without sending or receiving a byte. A whole transfer
	// has no limit.
	stallMax = 30 * time.Second
	// stallOfCompleteMax is stallMax for the end of a large upload, when a store may copy all parts
	// before it responds.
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
	credentials            *credentials.Credentials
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
	// The body for a GET without a query is an object, which may look like an error.
	if response.StatusCode == http.StatusOK && (r.Method == http.MethodPost || r.URL.RawQuery != "") {
		revealError(response)
	}
	if writer := response.Header.Get(googlePrefix + "Meta-" + writerKey); writer != "" {
		response.Header.Set(amazonPrefix+"Meta-"+writerKey, writer)
	}
	return response, nil
}

// adapt returns the request as the store needs it.
func (t *transport) adapt(r *http.Request) (*http.Request, error) {
	google := t.google.Load() && r.Method == http.MethodPut && r.Header.Get("If-None-Match") == "*"
	host, region := regionalHost(r)
	if !google && host == "" {
		return r, nil
	}
	keys, err := t.credentials.GetWithContext(&credentials.CredContext{Client: &http.Client{Transport: t}})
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

// lateStatus maps the code of an error in a response with the status 200 to its real status. It has
// the errors that a retry of the same request would not cure.
var lateStatus = map[string]int{
	"PreconditionFailed": http.StatusPreconditionFailed, "ConditionalRequestConflict": http.StatusConflict,
	"AccessDenied": http.StatusForbidden, "NoSuchUpload": http.StatusNotFound, "NoSuchBucket": http.StatusNotFound,
	"InvalidPart": http.StatusBadRequest, "InvalidPartOrder": http.StatusBadRequest, "EntityTooSmall": http.StatusBadRequest,
}

// revealError corrects the status of a response whose body is an error. S3 sends the status 200
// before it knows the result of a slow operation.
func revealError(response *http.Response) {
	var head bytes.Buffer
	body := response.Body
	var result struct {
		XMLName xml.Name `xml:"Error"`
		Code    string
	}
	// Decode ends at the first element if its name is not Error.
	if xml.NewDecoder(io.TeeReader(io.LimitReader(body, 1<<20), &head)).Decode(&result) == nil {
		response.StatusCode = cmp.Or(lateStatus[result.Code], http.StatusInternalServerError)
	}
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&head, body), body}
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
		r.Body = &watchedRequest{r.Body, w}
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

func (t *transport) note(h http.Header) {
	now := t.clock.Now()
	if at, err := http.ParseTime(h.Get("Date")); err == nil {
		t.skew.Store(int64(now.Sub(at)))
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
}

func (b *watchedRequest) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.watch.moved(n)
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
