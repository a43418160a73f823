package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
)

// bearer is an exchange with OAUTHBEARER (RFC 7628): one message with a token. A refused token gets
// an answer without an error, which the client acknowledges with the byte 1; only then does the
// authentication fail.
type bearer struct {
	verifier *tokenVerifier
	refused  bool
}

// invalidToken is the answer to a refused token.
const invalidToken = `{"status":"invalid_token"}`

func (b *bearer) next(ctx context.Context, message []byte) ([]byte, *identity, error) {
	if b.refused {
		return nil, nil, &Failure{Answer: invalidToken}
	}
	id, token, ok := parseBearer(string(message))
	if !ok {
		return nil, nil, &Failure{Reason: "invalid message", Answer: "authentication failed: invalid OAUTHBEARER message"}
	}
	who, err := b.verifier.verify(ctx, token)
	if err != nil {
		b.refused = true
		return []byte(invalidToken), nil, &Failure{Reason: err.Error(), Answer: invalidToken}
	}
	if err := checkAuthorizationID(id, who.user); err != nil {
		return nil, nil, err
	}
	return []byte{}, who, nil
}

// CheckToken verifies an OAuth token that did not arrive over a Kafka connection, and returns its
// user. OAUTHBEARER must be enabled. The grant also ends when the token expires. The error is meant
// for the log, not for the client.
func (a *Authenticator) CheckToken(ctx context.Context, token string) (user string, _ *Grant, _ error) {
	who, err := a.tokens.verify(ctx, token)
	if err != nil {
		return "", nil, err
	}
	if !printable(who.user) {
		return "", nil, errors.New("the user name is too long or has control characters")
	}
	return who.user, &Grant{what: "the token", roles: who.grant.roles, exists: func() bool {
		return who.grant.exists() && !a.opts.Clock.Now().After(who.expires)
	}}, nil
}

// parseBearer parses a client's message: n,a=ID,^Aauth=Bearer TOKEN^A^A, in which other pairs may
// stand beside auth.
func parseBearer(message string) (authorizationID, token string, ok bool) {
	header, pairs, ok := strings.Cut(message, "\x01")
	pairs, ended := strings.CutSuffix(pairs, "\x01\x01")
	header, comma := strings.CutSuffix(header, ",")
	if !ok || !ended || !comma {
		return "", "", false
	}
	binding, id, ok := strings.Cut(header, ",")
	if !ok || binding != "n" && binding != "y" || id != "" && !strings.HasPrefix(id, "a=") {
		return "", "", false
	}
	for pair := range strings.SplitSeq(pairs, "\x01") {
		value, isAuth := strings.CutPrefix(pair, "auth=")
		if !isAuth {
			continue
		}
		scheme, rest, _ := strings.Cut(value, " ")
		if token != "" || !strings.EqualFold(scheme, "bearer") {
			return "", "", false
		}
		token = strings.TrimSpace(rest)
	}
	id = strings.NewReplacer("=2C", ",", "=3D", "=").Replace(strings.TrimPrefix(id, "a="))
	return id, token, token != ""
}

// signatures are the accepted algorithms: all are asymmetric, so no secret is shared with the
// issuer.
var signatures = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// tokenVerifier verifies tokens in the form of signed JWTs.
type tokenVerifier struct {
	conf     config.OAuth
	settings ClaimKeys
	clock    clock.Clock
	keys     *keySet
}

// fileRefresh is the interval at which keys in a file are read again.
const fileRefresh = 2 * time.Second

func newTokenVerifier(o *Options) *tokenVerifier {
	conf := o.Security.OAuth
	keys := &keySet{refresh: conf.Refresh, fetch: o.Fetch, clock: o.Clock, logger: o.Logger}
	if _, ok := config.FileOfURL(conf.KeysURL); ok {
		keys.refresh = min(keys.refresh, fileRefresh)
	}
	return &tokenVerifier{conf: conf, settings: cmp.Or(o.ClaimKeys, listenerClaimKeys), clock: o.Clock, keys: keys}
}

// verify returns the identity of a valid token. Its errors do not quote the token.
func (v *tokenVerifier) verify(ctx context.Context, token string) (*identity, error) {
	parsed, err := jwt.ParseSigned(token, signatures)
	if err != nil {
		return nil, errors.New("the token is not a JWT with a supported signature")
	}
	key, err := v.signer(ctx, parsed)
	if err != nil {
		return nil, err
	}
	var claims jwt.Claims
	var all map[string]any
	if err := parsed.UnsafeClaimsWithoutVerification(&claims, &all); err != nil { // v.signer has already verified the signature
		return nil, errors.New("the token has a claim of the wrong type")
	}
	want := jwt.Expected{Time: v.clock.Now()}
	if v.conf.Issuer != config.AnyValue {
		want.Issuer = v.conf.Issuer
	}
	if len(v.conf.Audience) != 1 || v.conf.Audience[0] != config.AnyValue {
		want.AnyAudience = jwt.Audience(v.conf.Audience)
	}
	if claims.Expiry == nil || claims.IssuedAt == nil {
		return nil, errors.New("the token has no exp or no iat claim")
	}
	if err := claims.ValidateWithLeeway(want, v.conf.Skew); err != nil {
		reason := strings.TrimPrefix(err.Error(), "go-jose/go-jose/jwt: ")
		return nil, fmt.Errorf("%s: issuer %.100q, audience %.200q, valid from %v to %v", reason, claims.Issuer, claims.Audience,
			claims.IssuedAt.Time().UTC().Format(time.RFC3339), claims.Expiry.Time().UTC().Format(time.RFC3339))
	}
	user, roles, err := v.readClaims(all)
	if err != nil {
		return nil, err
	}
	grant := *key.grant()
	grant.roles = roles
	end := claims.Expiry.Time()
	return &identity{user: user, expires: end.Add(v.conf.Skew), refresh: end, grant: &grant}, nil
}

// signer returns the issuer's key that has signed a token.
func (v *tokenVerifier) signer(ctx context.Context, token *jwt.JSONWebToken) (*signingKey, error) {
	if len(token.Headers) != 1 {
		return nil, errors.New("the token must have exactly one signature")
	}
	header := &token.Headers[0]
	// The first update may have begun before the issuer published the key.
	for updates := 0; ; updates++ {
		keys, err := v.keys.find(ctx, header.KeyID)
		for _, k := range keys {
			if (k.Algorithm == "" || k.Algorithm == header.Algorithm) && token.Claims(k.Key) == nil {
				return k, nil
			}
		}
		if updates == 2 || !v.keys.renew(ctx) {
			return nil, cmp.Or(err, errors.New("no key of the issuer matches the signature"))
		}
	}
}
