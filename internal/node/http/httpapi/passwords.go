package httpapi

import (
	"context"
	"crypto/sha256"
	"net/http"
	"sync"
	"sync/atomic"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
)

// checkPassword returns the login of a user whose password any Kafka listener accepts.
func (s *Server) checkPassword(r *http.Request, user, password string) (*login, error) {
	failed := failedLogin{remote(r), byPassword, auth.Principal(clip(user))}
	if len(s.opts.Passwords) == 0 {
		return nil, s.refuseLogin(failed, http.StatusUnauthorized, "the node has no users with passwords")
	}
	prove := s.provePassword
	if c := s.components.Load(); c != nil && c.API != nil {
		prove = s.proveOnce
	}
	return s.limitLogin(r, failed, user, func() (*login, error) {
		who := prove(r.Context(), user, password)
		if who == nil {
			return nil, s.refuseLogin(failed, http.StatusUnauthorized, wrongPassword)
		}
		s.logins.succeeded[byPassword].Add(1)
		return who, nil
	})
}

// proveOnce is provePassword, and remembers a right password until the metadata change.
func (s *Server) proveOnce(ctx context.Context, user, password string) *login {
	at, hash := s.components.Load().API.Store.Image().Offset(), sha256.Sum256([]byte(password))
	who := s.verified.find(at, user, hash)
	if who == nil {
		if who = s.provePassword(ctx, user, password); who != nil {
			s.verified.add(at, user, verifiedPassword{hash, who})
		}
	}
	return who
}

// provePassword returns nil for a wrong password. It asks the listeners concurrently, because each
// failure returns only after a delay.
func (s *Server) provePassword(ctx context.Context, user, password string) *login {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var accepted atomic.Pointer[login]
	var checks sync.WaitGroup
	for _, users := range s.opts.Passwords {
		checks.Go(func() {
			if proof, grant, err := users.ProvePassword(ctx, user, password); err == nil {
				who := granted(user, byPassword, grant)
				who.proof = proof
				accepted.Store(who)
				cancel()
			}
		})
	}
	checks.Wait()
	return accepted.Load()
}

// verifiedPasswords are the passwords that were right at one offset of the metadata. Clients send
// theirs with each request, and a check takes milliseconds by design.
type verifiedPasswords struct {
	mu struct {
		sync.RWMutex
		offset metadata.Offset
		byUser map[string]verifiedPassword
	}
}

type verifiedPassword struct {
	hash  [sha256.Size]byte
	login *login // shared by requests
}

// find returns nil unless the password has been verified.
func (v *verifiedPasswords) find(at metadata.Offset, user string, hash [sha256.Size]byte) *login {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if p := v.mu.byUser[user]; v.mu.offset == at && p.hash == hash {
		return p.login
	}
	return nil
}

func (v *verifiedPasswords) add(at metadata.Offset, user string, p verifiedPassword) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.offset != at || v.mu.byUser == nil {
		v.mu.offset, v.mu.byUser = at, map[string]verifiedPassword{}
	}
	v.mu.byUser[user] = p
}
