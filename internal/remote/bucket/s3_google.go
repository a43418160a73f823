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
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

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

// stream creates a large object with one request, because Google Cloud Storage ignores conditions
// at the end of an upload in parts. The error is errRestart if another try may succeed.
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
	// An early refusal can look like a lost connection, and a lost response like a failure.
	if done, err := w.done(ctx); done || err != nil {
		return err
	}
	if e.Kind == ErrChanged { // the object in the way was deleted meanwhile
		return errRestart
	}
	e.Err = fmt.Errorf("%w: %w", errRestart, e.Err)
	return e
}

// streamed is the body of a request. It withholds its last bytes until the content has ended
// without an error, so that the store creates no object otherwise.
type streamed struct {
	mu      sync.Mutex // the transport may still read after the response
	content io.Reader  // nil after end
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
