package login

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
)

// Issuer is where an OAUTHBEARER client gets its tokens.
type Issuer struct {
	URL, ClientID, Secret string
	Scopes                []string
}

const (
	// tokenMax is the timeout of a request for a token. The Kafka client has no timeout of its own
	// for it.
	tokenMax = 20 * time.Second
	// reuseMax limits how long a token is reused, so that a token that the brokers no longer accept
	// is soon replaced.
	reuseMax = time.Minute
)

// Token requests a token. The error does not quote the response: the user who chose the URL may
// have no permission to read it.
func (i *Issuer) Token(ctx context.Context) (string, error) {
	token, _, err := i.request(ctx)
	return token, err
}

// request is like Token, but also returns the token's lifetime, or reuseMax if the issuer names
// none.
func (i *Issuer) request(ctx context.Context) (string, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenMax)
	defer cancel()
	token, err := (&clientcredentials.Config{TokenURL: i.URL, ClientID: i.ClientID, ClientSecret: i.Secret, Scopes: i.Scopes}).Token(ctx)
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		err = fmt.Errorf("status %d %s", refused.Response.StatusCode, refused.ErrorCode)
	}
	switch {
	case err != nil:
		return "", 0, errors.New(config.URLWithoutCredentials(fmt.Sprintf("get a token from %s: %v", i.URL, err)))
	case token.Expiry.IsZero():
		return token.AccessToken, reuseMax, nil
	}
	return token.AccessToken, time.Until(token.Expiry), nil
}

// Tokens lets connections share tokens, because issuers limit the rate of requests.
type Tokens struct {
	Clock clock.Clock

	mu   sync.Mutex
	kept map[[sha256.Size]byte]keptToken // by all fields of the Issuer
}

type keptToken struct {
	text  string
	until time.Time
}

// Get returns a token that has at least half of its lifetime left: a broker ends a connection's
// session when its token expires.
func (t *Tokens) Get(ctx context.Context, i *Issuer) (string, error) {
	key, now := sha256.Sum256(fmt.Appendf(nil, "%q", *i)), t.Clock.Now()
	t.mu.Lock()
	maps.DeleteFunc(t.kept, func(_ [sha256.Size]byte, k keptToken) bool { return !now.Before(k.until) })
	k, ok := t.kept[key]
	t.mu.Unlock()
	if ok {
		return k.text, nil
	}
	text, lifetime, err := i.request(ctx)
	if err != nil {
		return "", err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.kept == nil {
		t.kept = map[[sha256.Size]byte]keptToken{}
	}
	t.kept[key] = keptToken{text, now.Add(min(lifetime/2, reuseMax))}
	return text, nil
}
