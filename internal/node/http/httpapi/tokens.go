package httpapi

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/base/textfile"
	"chronik/internal/node/auth"
)

// tokenMin is the minimum length of a token: a shorter token could be guessed.
const tokenMin = 20

// hasAdministrators reports whether the node has tokens or accepts client certificates.
func (s *Server) hasAdministrators() bool { return s.opts.Tokens != "" || s.opts.ClientCertificates }

func hasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// administrator returns the login of a client certificate or of a token of http.admin.tokens.
func (s *Server) administrator(r *http.Request) (*login, error) {
	if !s.hasAdministrators() {
		return nil, forbid("the node accepts neither tokens nor client certificates: " +
			"set http.admin.tokens or http.admin.ca and restart it; see docs/reference/http.md")
	}
	if err := s.foreignOrigin(r); err != nil {
		return nil, err
	}
	if hasCertificate(r) {
		return s.checkCertificate(r)
	}
	given := bearer(r)
	if s.opts.Tokens == "" || given == "" {
		need := "a client certificate"
		if s.opts.Tokens != "" {
			need = "the header 'Authorization: Bearer TOKEN'"
		}
		if callerOf(r).visitor {
			need = "a login"
		}
		return nil, askForLogin(r, "the request needs %s", need)
	}
	return s.checkToken(r, given)
}

// checkToken returns the login of a token of http.admin.tokens.
func (s *Server) checkToken(r *http.Request, given string) (*login, error) {
	// The file is small and changes are rare: reading the file on every request revokes a removed
	// token immediately.
	tokens, err := readTokens(s.opts.Tokens)
	if err != nil {
		s.opts.Logger.Error("tokens cannot be read; changes over HTTP are refused", "error", err)
		return nil, refuse(http.StatusInternalServerError, kafka.ErrUnknownServerError.With("the node cannot read its tokens; its log has the reason"))
	}
	failed := failedLogin{remote: remote(r), by: byToken}
	return s.limitLogin(r, failed, given, func() (*login, error) {
		name := tokens.owner(given)
		if name == "" {
			return nil, s.refuseLogin(failed, http.StatusUnauthorized, unknownToken)
		}
		s.logins.succeeded[byToken].Add(1)
		return &login{principal: auth.Principal(name), by: byToken, valid: func() bool { return s.inTokenFile(given) }}, nil
	})
}

// bearer returns the token of a request, "" if it has none.
func bearer(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

// inTokenFile reports whether a token is known to be one of http.admin.tokens.
func (s *Server) inTokenFile(token string) bool { return s.tokenOwner(token) != "" }

// tokenOwner returns the name of a token's owner; "" if the token is not known to be valid.
func (s *Server) tokenOwner(token string) string {
	if s.opts.Tokens == "" {
		return ""
	}
	tokens, _ := readTokens(s.opts.Tokens) // none after an error
	return tokens.owner(token)
}

// ownedToken is the hash of a valid token with the name of its owner.
type ownedToken struct {
	name string
	hash [sha256.Size]byte
}

type tokens []ownedToken

// owner returns the name of the token's owner, "" for an unknown token. The running time does not
// depend on how much of a token is right.
func (t tokens) owner(given string) (name string) {
	hash := sha256.Sum256([]byte(given))
	for i := range t {
		if subtle.ConstantTimeCompare(hash[:], t[i].hash[:]) == 1 {
			name = t[i].name
		}
	}
	return name
}

const hashedPrefix = "sha256:"

// readTokens reads a file with lines of the form NAME TOKEN or NAME sha256:HASH. Its errors contain
// no tokens.
func readTokens(file string) (tokens, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if text, err = textfile.Decode(text); err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	var all tokens
	number := 0
	for line := range bytes.Lines(text) {
		number++
		fields := strings.Fields(string(line))
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) != 2 {
			return nil, fmt.Errorf("%s, line %d: want NAME TOKEN or NAME sha256:HASH", file, number)
		}
		hash, err := hashOf(fields[1])
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", file, number, err)
		}
		all = append(all, ownedToken{fields[0], hash})
	}
	return all, nil
}

func hashOf(token string) (hash [sha256.Size]byte, err error) {
	digits, hashed := strings.CutPrefix(token, hashedPrefix)
	switch {
	case hashed:
		b, err := hex.DecodeString(digits)
		if err != nil || len(b) != len(hash) {
			return hash, errors.New("want sha256: and 64 hexadecimal digits")
		}
		return [sha256.Size]byte(b), nil
	case len(token) < tokenMin:
		return hash, fmt.Errorf("the token has fewer than %d characters", tokenMin)
	}
	return sha256.Sum256([]byte(token)), nil
}
