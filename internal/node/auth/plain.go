package auth

import (
	"bytes"
	"context"
	"crypto/pbkdf2"
	"unicode/utf8"

	"chronik/internal/base/config"
)

// plain is an exchange with PLAIN (RFC 4616): one message with authorization ID, user and password.
type plain struct{ a *Authenticator }

func (p *plain) next(ctx context.Context, message []byte) ([]byte, *identity, error) {
	id, user, password, ok := parsePlain(message)
	if !ok {
		return nil, nil, refuse("", "invalid message")
	}
	_, grant, err := p.a.verify(ctx, user, password)
	if err != nil {
		return nil, nil, err
	}
	if err := checkAuthorizationID(id, user); err != nil {
		return nil, nil, err
	}
	return []byte{}, &identity{user: user, grant: grant}, nil
}

func parsePlain(message []byte) (authorizationID, user, password string, ok bool) {
	parts := bytes.Split(message, []byte{0})
	if len(parts) != 3 || len(parts[1]) == 0 || len(parts[2]) == 0 || !utf8.Valid(message) {
		return "", "", "", false
	}
	return string(parts[0]), string(parts[1]), string(parts[2]), true
}

// passwordOf returns the credential against which a user's password is checked; a fake one for an
// unknown user. If the user has both mechanisms, only SCRAM-SHA-256 counts. Accepting either would
// keep an old password valid after only one was changed.
func (a *Authenticator) passwordOf(user string) (*scramMechanism, account) {
	img := a.opts.Image()
	m, form := a.scram[config.ScramSHA256], a.formOf(img, user)
	if form.SHA256.Iterations == 0 {
		m = a.scram[config.ScramSHA512]
	}
	return m, m.find(img, user, form)
}

// verify checks a password. The check takes equally long for unknown users.
func (a *Authenticator) verify(ctx context.Context, user, password string) (Proof, *Grant, error) {
	m, stored := a.passwordOf(user)
	if err := a.hashing.Acquire(ctx); err != nil {
		return nil, nil, err
	}
	defer a.hashing.Release()
	salted, err := pbkdf2.Key(m.hash, password, stored.Salt, int(stored.Iterations), m.hash().Size())
	proof := m.sign(salted, []byte("Client Key"))
	switch {
	case !stored.known:
		return nil, nil, refuse(user, "unknown user")
	case err != nil || !m.proves(proof, stored.StoredKey): // err is for a short salt in FIPS mode
		return nil, nil, refuse(user, "wrong password")
	}
	return proof, stored.grant, nil
}
