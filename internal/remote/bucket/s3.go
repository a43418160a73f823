package bucket

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
)

// s3Bucket is a bucket in an S3-compatible store. It turns off the library's retries, which lose
// track of conditional writes, and its checksums, which many stores do not support.
type s3Bucket struct {
	service
	client *minio.Core
	login  *awsLogin // nil with a Google identity

	name        string
	region      string             // as configured
	overwriting bool               // the store does not support conditional writes
	encryption  encrypt.ServerSide // nil for the bucket's default

	addressing  config.Addressing
	hasEndpoint bool
	pathRefused atomic.Bool // the store has asked for the virtual-hosted style

	checking clock.Slot // guards checked
	checked  bool       // a check has shown that the store refuses to overwrite objects
	// unparted is set if the store honours conditions only on a PUT, not on an upload in parts.
	unparted atomic.Bool
}

func openS3(c Config, name, prefix string) (*s3Bucket, error) {
	s := &s3Bucket{name: name, region: c.Region, overwriting: c.Overwriting, addressing: c.Addressing, hasEndpoint: c.Endpoint != ""}
	err := s.open(c, s, "s3://"+name, prefix)
	if err != nil {
		return nil, err
	}
	if c.EncryptionKey != "" {
		s.encryption, _ = encrypt.NewSSEKMS(c.EncryptionKey, nil) // only a context can be invalid
	}
	endpoint, err := url.Parse(cmp.Or(c.Endpoint, "https://s3.amazonaws.com"))
	if err != nil {
		return nil, &Error{Op: "open", Bucket: s.Name(), Kind: ErrMisconfigured, Err: errors.New("invalid bucket.endpoint")}
	}
	o := minio.Options{Secure: endpoint.Scheme != "http", Region: c.Region, BucketLookupViaURL: s.lookup, Transport: s.transport, MaxRetries: 1}
	if c.Instance && takesGoogleTokens(endpoint) {
		if err := s.useGoogleTokens(endpoint); err != nil {
			return nil, err
		}
		o.Creds = credentials.NewStatic("", "", "", credentials.SignatureAnonymous)
		o.Region = "auto" // only signatures need it, and asking for it would need another permission
	} else {
		s.login = &awsLogin{instance: c.Instance, under: s.transport.under}
		if s3utils.IsAmazonEndpoint(*endpoint) {
			s.login.region = cmp.Or(c.Region, s3utils.GetRegionFromURL(*endpoint))
		}
		o.Creds = credentials.New(s.login)
		s.transport.credentials = o.Creds
	}
	s.client, err = minio.NewCore(endpoint.Host, &o)
	if err != nil {
		return nil, &Error{Op: "open", Bucket: s.Name(), Kind: ErrMisconfigured, Err: err}
	}
	// The library defaults to dual-stack host names, which the network rules of private endpoints
	// do not cover.
	s.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, "dualstack."))
	s.client.SetAppInfo("chronik", "1")
	return s, nil
}

// refusal is an error response of the store.
type refusal struct{ minio.ErrorResponse }

func (r *refusal) Error() string {
	text := fmt.Sprintf("%d %s", r.StatusCode, r.Code)
	if r.Message != "" && r.Message != r.Code {
		text += ": " + r.Message
	}
	if r.RequestID != "" {
		text += " (request ID " + r.RequestID + ")"
	}
	return text
}

// status returns the HTTP status of an error response; 0 if err is not such a response.
func status(err error) int {
	var r minio.ErrorResponse
	if !errors.As(err, &r) {
		return 0
	}
	return r.StatusCode
}

// permissions are the S3 permissions that each operation needs.
var permissions = map[string]string{
	"create":  "s3:PutObject",
	"replace": "s3:PutObject",
	"read":    "s3:GetObject",
	"stat":    "s3:GetObject and s3:ListBucket",
	"list":    "s3:ListBucket",
	"delete":  "s3:DeleteObject",
	"sweep":   "s3:ListBucketMultipartUploads and s3:AbortMultipartUpload",
}

// error returns the Error for a failed request.
func (s *s3Bucket) error(ctx context.Context, op, key string, err error) *Error {
	if known, ok := errors.AsType[*Error](err); ok {
		return known
	}
	e := &Error{Op: op, Bucket: s.Name(), Key: key, Kind: ErrUnavailable, Err: err}
	var response minio.ErrorResponse
	var request *url.Error
	var login *loginError
	switch {
	case errors.As(err, new(*contentError)):
		e.Kind = ErrContent
	case ctx.Err() != nil:
		e.Err = ctx.Err()
	case errors.As(err, &login):
		e.Kind, e.Err, e.Advice = login.kind, login, login.advice
	case errors.As(err, &response) && response.StatusCode != 0:
		s.explain(e, response)
	case untrusted(err):
		e.Kind, e.Advice = ErrMisconfigured, "set bucket.ca to the authority of the store's certificate, or correct bucket.endpoint"
	default:
		if errors.As(err, &request) {
			e.Err = request.Err
		}
		e.Advice = fmt.Sprintf("check that this node reaches %s", s.client.EndpointURL().Host)
	}
	return e
}

func untrusted(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(tls.RecordHeaderError))
}

// credentialCodes are the error codes for unknown, wrong or expired credentials.
var credentialCodes = []string{"InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidSecurity"}

// temporaryCodes are retried whatever their HTTP status: a body that was damaged on its way, and
// the timeouts and throttling that AWS's SDKs retry.
var temporaryCodes = []string{
	"BadDigest", "IncompleteBody", "XAmzContentSHA256Mismatch", "RequestTimeout", "RequestTimeoutException",
	"BandwidthLimitExceeded", "LimitExceededException", "PriorRequestNotComplete", "RequestLimitExceeded", "RequestThrottled",
	"RequestThrottledException", "SlowDown", "ThrottledException", "Throttling", "TooManyRequestsException",
}

// explain sets the kind and the advice for an error response.
func (s *s3Bucket) explain(e *Error, r minio.ErrorResponse) {
	e.Err = &refusal{r}
	if explainKMS(e, r) {
		return
	}
	if refusesPath(r) {
		e.Kind, e.Advice = ErrMisconfigured, "set bucket.addressing=virtual, and bucket.endpoint without the bucket's name"
		return
	}
	switch r.Code {
	case "NoSuchBucket":
		e.Kind, e.Advice = ErrMisconfigured, fmt.Sprintf("create the bucket %s, or correct the setting bucket", s.name)
		return
	case "InvalidObjectState":
		e.Kind = ErrMisconfigured
		e.Advice = "restore the archived object, and let no lifecycle rule move objects to Glacier " +
			"or another storage class that cannot be read at once"
		return
	case "NoSuchUpload":
		return // the upload was aborted, or completed by a request whose response was lost
	case "RequestTimeTooSkewed":
		e.Kind, e.Advice = ErrMisconfigured, fmt.Sprintf("set the clock of this machine: it differs from the store's by %v",
			time.Duration(s.transport.skew.Load()).Round(time.Second))
		return
	case "AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect", "IllegalLocationConstraintException":
		e.Kind, e.Advice = ErrMisconfigured, "set bucket.region to the bucket's region"
		if r.Region != "" {
			e.Advice = "set bucket.region=" + r.Region
		}
		return
	}
	switch code := r.StatusCode; {
	case code == http.StatusUnauthorized || slices.Contains(credentialCodes, r.Code):
		e.Kind, e.Advice = ErrNotPermitted, "check the credentials, and the clock of this machine"
	case slices.Contains(temporaryCodes, r.Code):
	case code < http.StatusMultipleChoices: // the response has ended before its result
	case code == http.StatusForbidden && s.transport.tokens != nil:
		e.Kind, e.Advice = ErrNotPermitted, "give the identity the role roles/storage.objectUser on the bucket; "+
			"a Compute Engine machine also needs the access scope cloud-platform or storage-rw"
	case code == http.StatusForbidden:
		e.Kind, e.Advice = ErrNotPermitted, fmt.Sprintf("allow %s on %s", permissions[e.Op], s.Name())
	case r.Code == minio.NoSuchKey && e.Op != "list":
		e.Kind, e.Err = ErrNotFound, nil
	case code == http.StatusNotFound:
		e.Advice = "check bucket.endpoint, and any proxy in front of the store"
	case code == http.StatusPreconditionFailed:
		e.Kind, e.Err = ErrChanged, nil
	case code == http.StatusConflict, code == http.StatusTooManyRequests, code == http.StatusRequestTimeout:
	case code == http.StatusInsufficientStorage:
		e.Advice = "free space in the store"
	case code == http.StatusNotImplemented:
		e.Kind = ErrMisconfigured
		if e.Op == "create" {
			e.Advice = "use a store with conditional writes, or set bucket.conditional.writes=false"
		}
	case code < 500:
		e.Kind = ErrMisconfigured
	}
	if e.Kind == ErrUnavailable {
		e.RetryAfter = s.transport.retryAfter()
	}
}

// renew prepares another try after an error that was caused by outdated credentials, or by a region
// or a style of addressing that was not known yet.
func (s *s3Bucket) renew(e *Error) bool {
	r, ok := errors.AsType[*refusal](e)
	if !ok {
		return false
	}
	if refusesPath(r.ErrorResponse) {
		s.pathRefused.Store(true)
		return s.addressing == config.AddressingAuto
	}
	switch r.Code {
	case "AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect":
		return s.region == "" && r.Region != "" // the library has taken the region from the response
	}
	// A response to HEAD has no body with an error code, so the library uses the HTTP status as the
	// code.
	bodiless := r.StatusCode == http.StatusBadRequest && strings.HasPrefix(r.Code, "400")
	if e.Kind != ErrNotPermitted && !bodiless {
		return false
	}
	invalid := bodiless || r.StatusCode == http.StatusUnauthorized || slices.Contains(credentialCodes, r.Code)
	if s.login != nil {
		return s.login.refused(invalid)
	}
	if invalid { // a new token does not cure a missing role
		s.transport.tokens.current.Store(nil)
	}
	return invalid
}
