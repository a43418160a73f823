package bucket

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"chronik/internal/base/certs"
	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

const (
	// partsMax is S3's limit of the parts of an object.
	partsMax = 10_000
	// partsInMemory bounds the parts that all uploads of a bucket hold in memory, and partsInFlight
	// those of one upload.
	partsInMemory = 8
	partsInFlight = 4

	// An operation is retried for retryLong without progress. It is tried retryAtLeast times, even
	// if each try takes longer.
	retryLong    = 30 * time.Second
	retryAtLeast = 3
	retryFirst   = 100 * time.Millisecond // the pause after the first try, doubled with each try
	retryMax     = 5 * time.Second
)

// s3Bucket is a bucket in an S3-compatible store. It turns off the library's retries, which lose
// track of conditional writes, and its checksums, which many stores do not support.
type s3Bucket struct {
	client      *minio.Core
	credentials *credentials.Credentials
	transport   *transport
	clock       clock.Clock

	name, prefix string
	region       string // as configured
	overwriting  bool   // the store does not support conditional writes

	retryFor   time.Duration   // retryLong
	retryPause time.Duration   // retryFirst
	page       int             // objects that one request lists; 0 for the maximum
	memory     chans.Semaphore // a token for each part in memory
	parts      sync.Pool       // *[]byte of onceMax

	checking clock.Slot // guards checked
	checked  bool       // the store refuses to overwrite objects
}

func openS3(c Config, name, prefix string) (*s3Bucket, error) {
	s := &s3Bucket{name: name, prefix: prefix, region: c.Region, overwriting: c.Overwriting, clock: c.Clock, retryFor: retryLong,
		retryPause: retryFirst, memory: make(chans.Semaphore, c.Memory.Count(partsInMemory, 2))}
	s.parts.New = func() any { b := make([]byte, onceMax); return &b }
	if prefix != "" {
		s.prefix += "/"
	}
	under, err := httpTransport(c.CA)
	if err != nil {
		return nil, &Error{Op: "open", Bucket: s.Name(), Kind: ErrMisconfigured, Err: err, Advice: "check bucket.ca"}
	}
	s.credentials = credentials.New(&keys{instance: c.Instance})
	s.transport = &transport{under: under, credentials: s.credentials, clock: c.Clock, stall: stallMax, stallOfComplete: stallOfCompleteMax}
	host, secure, lookup := "s3.amazonaws.com", true, minio.BucketLookupAuto
	if c.Endpoint != "" {
		u, err := url.Parse(c.Endpoint)
		if err != nil {
			return nil, &Error{Op: "open", Bucket: s.Name(), Kind: ErrMisconfigured, Err: fmt.Errorf("invalid bucket.endpoint")}
		}
		host, secure, lookup = u.Host, u.Scheme != "http", minio.BucketLookupPath
	}
	s.client, err = minio.NewCore(host, &minio.Options{
		Creds: s.credentials, Secure: secure, Region: c.Region, BucketLookup: lookup, Transport: s.transport, MaxRetries: 1,
	})
	if err != nil {
		return nil, &Error{Op: "open", Bucket: s.Name(), Kind: ErrMisconfigured, Err: err}
	}
	// The library defaults to dual-stack host names, which the network rules of private endpoints
	// do not cover.
	s.client.SetS3EnableDualstack(strings.Contains(host, "dualstack."))
	s.client.SetAppInfo("chronik", "1")
	return s, nil
}

// httpTransport returns a transport for large bodies. It uses HTTP/1.1, whose connections transfer
// in parallel.
func httpTransport(ca string) (*http.Transport, error) {
	t := &http.Transport{
		Proxy: func(r *http.Request) (*url.URL, error) {
			if strings.HasPrefix(r.URL.Hostname(), "169.254.") {
				return nil, nil // a metadata service is on this machine
			}
			return http.ProxyFromEnvironment(r)
		},
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout: 10 * time.Second,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     30 * time.Second,
		WriteBufferSize:     256 << 10,
		DisableCompression:  true,
	}
	if ca == "" {
		return t, nil
	}
	text, err := certs.ReadPEM(ca)
	if err != nil {
		return nil, err
	}
	t.TLSClientConfig.RootCAs = x509.NewCertPool()
	if !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s has no certificate", ca)
	}
	return t, nil
}

func (s *s3Bucket) Name() string { return strings.TrimSuffix("s3://"+s.name+"/"+s.prefix, "/") }

func (s *s3Bucket) Close() error {
	s.transport.under.CloseIdleConnections()
	return nil
}

// full returns the key in the store; an error if key is invalid.
func (s *s3Bucket) full(op, key string) (string, error) {
	if err := CheckKey(key); err != nil {
		return "", &Error{Op: op, Bucket: s.Name(), Key: key, Kind: ErrMisconfigured, Err: err}
	}
	return s.prefix + key, nil
}

// retries is the state of an operation that is retried. The zero value is the first try.
type retries struct {
	tries   int
	begun   time.Time
	renewed bool
}

// again waits before the next try. It returns false if the error is not temporary, or if the
// operation has taken too long.
func (s *s3Bucket) again(ctx context.Context, r *retries, err *Error) bool {
	if r.tries == 0 {
		r.begun = s.clock.Now()
	}
	r.tries++
	if !r.renewed && s.renew(err) {
		r.renewed = true
		return true
	}
	if err.Kind != ErrUnavailable || gone(err) || ctx.Err() != nil || r.tries >= retryAtLeast && s.clock.Now().Sub(r.begun) > s.retryFor {
		return false
	}
	pause := pace.Backoff(s.retryPause, retryMax, r.tries-1)
	pause = max(pause/2+rand.N(pause/2), err.RetryAfter)
	if pause > s.retryFor {
		return false // the caller has other work to do
	}
	if !clock.Sleep(ctx, s.clock, pause) {
		err.Err = fmt.Errorf("%w after %w", ctx.Err(), err.Err)
		return false
	}
	return true
}

// try calls do until it succeeds or retrying is useless.
func (s *s3Bucket) try(ctx context.Context, op, key string, do func() error) error {
	for r := (retries{}); ; {
		err := do()
		if err == nil {
			return nil
		}
		if e := s.error(ctx, op, key, err); !s.again(ctx, &r, e) {
			return e
		}
	}
}

var (
	errNoCredentials  = errors.New("no credentials")
	errBadCredentials = errors.New("the credentials file is not usable")
)

// keys provides the credentials: those of the machine's role if instance is set, else those of the
// environment or of the shared credentials file. Only instance asks a metadata service.
type keys struct {
	instance bool
	metadata string // the address of the metadata service; "" for the usual one
	from     credentials.Provider
	expires  bool
}

func (k *keys) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	k.expires = k.instance
	if k.instance {
		k.from = &credentials.IAM{Endpoint: k.metadata}
		return k.from.RetrieveWithCredContext(cc)
	}
	k.from = &credentials.EnvAWS{}
	value, err := k.from.RetrieveWithCredContext(cc)
	if err == nil && value.AccessKeyID != "" && value.SecretAccessKey != "" {
		return value, nil
	}
	k.from = &credentials.FileAWSCredentials{}
	value, err = k.from.RetrieveWithCredContext(cc)
	k.expires = !value.Expiration.IsZero()
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && value.AccessKeyID == "":
		return credentials.Value{}, errNoCredentials
	case err != nil: // the error may cite the file
		return credentials.Value{}, errBadCredentials
	}
	return value, nil
}

func (k *keys) Retrieve() (credentials.Value, error) { return k.RetrieveWithCredContext(nil) }

// IsExpired is false for keys without an expiry time: they are read again after the store has
// refused them.
func (k *keys) IsExpired() bool { return k.from == nil || k.expires && k.from.IsExpired() }

// AWSKeys returns this node's AWS credentials, from the same places as for a bucket.
func AWSKeys(instance bool) (id, secret, sessionToken string, err error) {
	v, err := credentials.New(&keys{instance: instance}).GetWithContext(nil)
	return v.AccessKeyID, v.SecretAccessKey, v.SessionToken, err
}
