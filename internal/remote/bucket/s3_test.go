package bucket

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/sim/simnet"
)

// openStub opens a bucket whose store answers with handler. It needs a bubble.
func openStub(t *testing.T, handler http.HandlerFunc, c Config) *s3Bucket {
	t.Helper()
	machine := simnet.Loopback()
	l, err := machine.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	server.Start()
	t.Cleanup(server.Close)
	t.Cleanup(machine.Kill)
	c.URL, c.Endpoint = "s3://history/chronik", server.URL
	b, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	s := b.(*s3Bucket)
	s.transport.under.DialContext = machine.Dial
	return s
}

// setCredentials hides the credentials of whoever runs the test, and turns off EC2's service.
func setCredentials(t *testing.T, key, secret string) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") || name == "GCE_METADATA_HOST" {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", key)
	t.Setenv("AWS_SECRET_ACCESS_KEY", secret)
	t.Setenv("AWS_CONFIG_FILE", filepath.Join(t.TempDir(), "none"))
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(t.TempDir(), "none"))
}

func TestKeysWithNewlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setCredentials(t, "the-key\n", "the-secret\n")
		if keys, err := new(awsLogin).Retrieve(); err != nil || keys.AccessKeyID != "the-key" || keys.SecretAccessKey != "the-secret" {
			t.Errorf("the keys %q and %q, %v", keys.AccessKeyID, keys.SecretAccessKey, err)
		}
	})
}

// TestRefusalsAreExplained checks that the errors for a refused request say what to do, and do not
// show the secret.
func TestRefusalsAreExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setCredentials(t, "the-key", "the-secret")
		for _, test := range []struct {
			status     int
			code, more string
			kind       error
			advice     string
		}{
			{403, "AccessDenied", "", ErrNotPermitted, "allow s3:PutObject on s3://history/chronik"},
			{403, "RequestTimeTooSkewed", "", ErrMisconfigured, "set the clock of this machine: it differs from the store's by 1h0m"},
			{403, "InvalidObjectState", "", ErrMisconfigured, "restore the archived object"},
			{403, "InvalidAccessKeyId", "", ErrNotPermitted, "check the credentials"},
			{403, "SignatureDoesNotMatch", "", ErrNotPermitted, "check the credentials"},
			{400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>", ErrMisconfigured, "set bucket.region=eu-west-1"},
			{301, "PermanentRedirect", "", ErrMisconfigured, "set bucket.region to the bucket's region"},
			{404, "NoSuchBucket", "", ErrMisconfigured, "create the bucket history"},
			{501, "NotImplemented", "", ErrMisconfigured, "bucket.conditional.writes=false"},
			{400, "InvalidRequest", "", ErrMisconfigured, "400 InvalidRequest: as the test wants"},
			{400, "Throttling", "", ErrUnavailable, "400 Throttling"},
			{403, "RequestThrottled", "", ErrUnavailable, "403 RequestThrottled"},
			{507, "StorageFull", "", ErrUnavailable, "free space in the store"},
		} {
			b := openStub(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Date", time.Now().Add(-time.Hour).UTC().Format(http.TimeFormat))
				w.WriteHeader(test.status)
				_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>as the test wants</Message>%s</Error>", test.code, test.more)
			}, Config{Region: "us-east-1"})
			b.retryFor, b.retryPause = 0, time.Millisecond
			err := b.Create(t.Context(), "a", strings.NewReader("x"), 1)
			if !errors.Is(err, test.kind) || !strings.Contains(err.Error(), test.advice) || !strings.Contains(err.Error(), b.Name()) {
				t.Errorf("%s: %v; want %v, with %q", test.code, err, test.kind, test.advice)
			}
			if err != nil && (strings.Contains(err.Error(), "the-key") || strings.Contains(err.Error(), "the-secret")) {
				t.Errorf("the error shows credentials: %v", err)
			}
		}
	})
}

// TestOverwritingStoreIsRefused checks that a store that ignores the condition is not used, unless
// the configuration accepts it.
func TestOverwritingStoreIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setCredentials(t, "key", "secret")
		conditions := 0
		exists := false
		store := func(w http.ResponseWriter, r *http.Request) {
			switch r.Method {
			case http.MethodPut:
				exists = exists || !strings.Contains(r.URL.Path, checkPrefix)
				if r.Header.Get("If-None-Match") != "" {
					conditions++
				}
				w.Header().Set("ETag", `"1"`)
			case http.MethodDelete:
				w.WriteHeader(http.StatusNoContent)
			case http.MethodHead, http.MethodGet:
				w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
				if !exists {
					refuse(w, http.StatusNotFound, "NoSuchKey")
				}
			}
		}
		b := openStub(t, store, Config{Region: "us-east-1"})
		for range 2 {
			err := b.Create(t.Context(), "a", strings.NewReader("x"), 1)
			if !errors.Is(err, ErrMisconfigured) || !strings.Contains(err.Error(), "bucket.conditional.writes=false") || exists {
				t.Errorf("%v, written: %v", err, exists)
			}
		}
		conditions = 0
		b = openStub(t, store, Config{Region: "us-east-1", Overwriting: true})
		put(t.Context(), t, b, "a", "x")
		wantError(t, b.Create(t.Context(), "a", strings.NewReader("x"), 1), ErrExists, b, "a")
		if conditions != 0 {
			t.Errorf("%d requests had a condition", conditions)
		}
	})
}

// TestNoNewChecksums checks that requests have none of the checksums and encodings that only some
// stores know.
func TestNoNewChecksums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setCredentials(t, "key", "secret")
		b := openStub(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			for name, values := range r.Header {
				if h := strings.ToLower(name + ": " + values[0]); strings.Contains(name, "Checksum") || strings.Contains(h, "trailer") || strings.Contains(h, "aws-chunked") || strings.Contains(h, "streaming-") {
					t.Errorf("%s %s has the header %s", r.Method, r.URL, h)
				}
			}
			w.Header().Set("ETag", `"1"`)
			switch {
			case r.Method == http.MethodHead || r.Method == http.MethodGet:
				refuse(w, http.StatusNotFound, "NoSuchKey")
			case r.Method == http.MethodPost:
				_, _ = io.WriteString(w, "<Result><Bucket>b</Bucket><UploadId>1</UploadId></Result>")
			}
		}, Config{Region: "us-east-1", Overwriting: true})
		for _, size := range []int{1, 2 * PartSize} {
			put(t.Context(), t, b, "a", strings.Repeat("x", size))
		}
		if err := b.Replace(t.Context(), "a", []byte("x")); err != nil {
			t.Error(err)
		}
	})
}

// TestCredentials checks where the credentials come from. Only the test's own servers are asked.
func TestCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		used := ""
		handler := func(w http.ResponseWriter, r *http.Request) {
			used = r.Header.Get("Authorization")
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		}
		stat := func(b *s3Bucket, want string) {
			t.Helper()
			used = ""
			if _, err := b.Stat(t.Context(), "a"); err != nil || !strings.Contains(used, "Credential="+want+"/") {
				t.Errorf("%v, %q; want %s", err, used, want)
			}
		}
		setCredentials(t, "", "")
		b := openStub(t, handler, Config{Region: "us-east-1"})
		_, err := b.Stat(t.Context(), "a")
		if !errors.Is(err, ErrNotPermitted) || !strings.Contains(err.Error(), "no credentials; set AWS_ACCESS_KEY_ID") || used != "" {
			t.Errorf("%v, request with %q", err, used)
		}

		file := filepath.Join(t.TempDir(), "credentials")
		t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
		write := func(text string) {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("the-secret without a key\n")
		if _, err := b.Stat(t.Context(), "a"); !errors.Is(err, ErrNotPermitted) || strings.Contains(err.Error(), "the-secret") {
			t.Error(err)
		}
		write("[default]\naws_access_key_id=from-file\naws_secret_access_key=s\n[other]\naws_access_key_id=of-profile\naws_secret_access_key=s\n")
		stat(b, "from-file")
		t.Setenv("AWS_PROFILE", "other")
		stat(openStub(t, handler, Config{Region: "us-east-1"}), "of-profile")
		t.Setenv("AWS_ACCESS_KEY_ID", "from-environment")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
		stat(openStub(t, handler, Config{Region: "us-east-1"}), "from-environment")
	})
}

// TestCredentialsAreReadAgain checks that new credentials are used once the store refuses the old
// ones.
func TestCredentialsAreReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setCredentials(t, "old", "s")
		b := openStub(t, func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.Header.Get("Authorization"), "Credential=old/") {
				w.WriteHeader(http.StatusBadRequest)
				_, _ = fmt.Fprint(w, "<Error><Code>ExpiredToken</Code></Error>") // not for HEAD
				return
			}
			w.Header().Set("ETag", `"1"`)
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		}, Config{Region: "us-east-1"})
		if _, err := b.Stat(t.Context(), "a"); err == nil {
			t.Error("the store accepted old credentials")
		}
		t.Setenv("AWS_ACCESS_KEY_ID", "new")
		if _, err := b.Stat(t.Context(), "a"); err != nil {
			t.Error(err)
		}
		t.Setenv("AWS_ACCESS_KEY_ID", "old")
		b.login.refused(true)
		wantError(t, b.Replace(t.Context(), "a", []byte("x")), ErrNotPermitted, b, "a")
		t.Setenv("AWS_ACCESS_KEY_ID", "new")
		if err := b.Replace(t.Context(), "a", []byte("x")); err != nil {
			t.Error(err)
		}
	})
}
