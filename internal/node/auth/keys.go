package auth

import (
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"

	"chronik/internal/base/clock"
	"chronik/internal/base/pace"
)

const (
	// fetchPause is the minimum time between two updates that clients trigger, because clients can
	// name unknown keys at any rate. After a failed update, failurePause applies instead.
	fetchPause   = 10 * time.Second
	failurePause = time.Second
	fetchTimeout = 10 * time.Second // limits a whole update
	// An update makes up to fetchTries requests. The pause between them begins at retryPause, and
	// doubles.
	fetchTries = 5
	retryPause = 100 * time.Millisecond
	// updateWait is how long a login waits for a due update of the issuer's keys, if the key of its
	// token is already known.
	updateWait = 2 * time.Second
	// staleMax is how long keys stay valid beyond their refresh interval while updates fail.
	staleMax = 24 * time.Hour
	maxKeys  = 100 // per issuer
)

// keySet has the issuer's public keys. The keys are updated periodically, and when a token names an
// unknown key or its signature matches no key, as after a rotation.
type keySet struct {
	refresh time.Duration
	fetch   func(context.Context) ([]byte, error)
	clock   clock.Clock
	logger  *slog.Logger

	mu struct {
		sync.Mutex
		keys    []*signingKey
		fetched time.Time     // when the last successful update began
		ended   time.Time     // when the last update ended
		asked   time.Time     // when a client last caused an update
		err     error         // the result of the last update
		running chan struct{} // closed when the update in progress ends; nil if no update runs
	}
}

// signingKey is a key of the issuer. Sessions refer to the key that signed their token.
type signingKey struct {
	jose.JSONWebKey
	withdrawn atomic.Bool
}

func (k *signingKey) grant() *Grant {
	return &Grant{what: fmt.Sprintf("the issuer's key %.100q", k.KeyID), exists: func() bool { return !k.withdrawn.Load() }}
}

// maintain starts an update if one is due. It does not block.
func (s *keySet) maintain(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.maintainLocked(ctx)
}

func (s *keySet) maintainLocked(ctx context.Context) (due bool) {
	now := s.clock.Now()
	age := now.Sub(s.mu.fetched)
	if age < s.refresh {
		return false
	}
	if s.mu.err != nil && age-s.refresh >= staleMax {
		s.replaceLocked(nil)
	}
	if s.mu.err == nil || now.Sub(s.mu.ended) >= min(s.refresh, fetchPause) {
		s.startLocked(ctx)
	}
	return true
}

// find returns the keys with an ID, or all keys if the token names none. If an update is due, find
// waits for the update, unless the last update failed.
func (s *keySet) find(ctx context.Context, id string) ([]*signingKey, error) {
	s.mu.Lock()
	if s.maintainLocked(context.WithoutCancel(ctx)) && s.mu.err == nil {
		running := s.mu.running
		s.mu.Unlock()
		if !pace.SleepOrWake(ctx, s.clock, updateWait, running) {
			return nil, ctx.Err()
		}
		s.mu.Lock()
	}
	defer s.mu.Unlock()
	found := matching(s.mu.keys, id)
	if len(found) == 0 {
		return nil, errors.Join(fmt.Errorf("the issuer has no key %.100q", id), s.mu.err)
	}
	return found, nil
}

// renew updates the keys for a token that no known key has signed: an issuer can give a new key a
// new ID, the ID of an old key, or no ID. renew reports whether the keys may have changed.
func (s *keySet) renew(ctx context.Context) bool {
	s.mu.Lock()
	now := s.clock.Now()
	if s.mu.running == nil && (now.Sub(s.mu.asked) >= fetchPause || s.mu.err != nil && now.Sub(s.mu.ended) >= failurePause) {
		s.mu.asked = now
		s.startLocked(context.WithoutCancel(ctx))
	}
	running := s.mu.running
	s.mu.Unlock()
	if running == nil {
		return false
	}
	select {
	case <-running:
		return true
	case <-ctx.Done():
		return false
	}
}

// startLocked starts an update unless one is in progress.
func (s *keySet) startLocked(ctx context.Context) {
	if s.mu.running == nil {
		s.mu.running = make(chan struct{})
		go s.update(ctx, s.clock.Now())
	}
}

func matching(keys []*signingKey, id string) []*signingKey {
	if id == "" {
		return keys
	}
	return slices.DeleteFunc(slices.Clone(keys), func(k *signingKey) bool { return k.KeyID != id })
}

// update fetches the keys. After an error, the previous keys stay valid.
func (s *keySet) update(ctx context.Context, began time.Time) {
	keys, err := s.read(ctx)
	s.mu.Lock()
	failed := s.mu.err != nil
	if s.mu.err, s.mu.ended = err, s.clock.Now(); err == nil {
		s.replaceLocked(keys)
		s.mu.fetched = began
	}
	done := s.mu.running
	s.mu.running = nil
	s.mu.Unlock()
	switch {
	case err != nil && !failed && ctx.Err() == nil:
		s.logger.Warn("cannot update the keys that verify tokens; the previous ones stay valid for a day", "error", err)
	case err == nil && failed:
		s.logger.Info("updated the keys that verify tokens")
	}
	close(done)
}

// replaceLocked installs the published keys and marks previous keys that are no longer published as
// withdrawn.
func (s *keySet) replaceLocked(published []jose.JSONWebKey) {
	var keys []*signingKey
	for _, p := range published {
		i := slices.IndexFunc(s.mu.keys, func(k *signingKey) bool { return sameKey(&k.JSONWebKey, &p) })
		if i < 0 {
			keys = append(keys, &signingKey{JSONWebKey: p})
		} else {
			keys = append(keys, s.mu.keys[i])
		}
	}
	for _, k := range s.mu.keys {
		k.withdrawn.Store(!slices.Contains(keys, k))
	}
	s.mu.keys = keys
}

func sameKey(a, b *jose.JSONWebKey) bool {
	public, ok := a.Key.(interface{ Equal(crypto.PublicKey) bool })
	return ok && a.KeyID == b.KeyID && a.Algorithm == b.Algorithm && public.Equal(b.Key)
}

// read returns the published keys. It repeats a request that fails.
func (s *keySet) read(ctx context.Context) (keys []jose.JSONWebKey, err error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	for try := 1; ; try++ {
		var text []byte
		if text, err = s.fetch(ctx); err != nil {
			err = fmt.Errorf("fetch the issuer's keys: %w", err)
		} else {
			keys, err = parseKeys(text)
		}
		if err == nil || try == fetchTries {
			return keys, err
		}
		if !clock.Sleep(ctx, s.clock, pace.Backoff(retryPause, fetchTimeout, try-1)) {
			return nil, err
		}
	}
}

// parseKeys returns the public keys of a JWKS that can verify signatures. It skips keys of unknown
// types, which RFC 7517 allows. An empty list is valid: the issuer has withdrawn all keys.
func parseKeys(text []byte) ([]jose.JSONWebKey, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, fmt.Errorf("the issuer's keys are not a JWKS: %w", err)
	}
	if set.Keys == nil {
		return nil, errors.New(`the issuer's keys are not a JWKS: the member "keys" is missing`)
	}
	var keys []jose.JSONWebKey
	for _, raw := range set.Keys {
		var k jose.JSONWebKey
		if len(keys) < maxKeys && json.Unmarshal(raw, &k) == nil && k.IsPublic() && k.Valid() && k.Use != "enc" {
			keys = append(keys, k)
		}
	}
	return keys, nil
}
