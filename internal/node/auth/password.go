package auth

import (
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/cluster/metadata"
)

// NewCredentials returns the credentials of a user with this password, for all SCRAM mechanisms.
func NewCredentials(user, password string) ([]metadata.ScramChange, error) {
	upsertions, err := Upsertions(user, password)
	var all []metadata.ScramChange
	for _, u := range upsertions {
		mechanism := metadata.ScramMechanism(u.Mechanism)
		all = append(all, metadata.ScramChange{User: metadata.ScramUser{Name: user, Mechanism: mechanism},
			Credential: metadata.NewScramCredential(mechanism, u.Salt, u.SaltedPassword, u.Iterations)})
	}
	return all, err
}

// CheckNewUser refuses a name with which a user could not log in, or that ACLs would not match as
// intended.
func CheckNewUser(name string) error {
	if !printable(name) {
		return errors.New("want 1 to 1024 bytes without control characters")
	}
	if strings.HasPrefix(name, "User:") {
		return errors.New(`want the name without "User:", which only rules put before it`)
	}
	return nil
}

// Upsertions returns the parts of an AlterUserScramCredentials request that give a user this
// password, for all SCRAM mechanisms.
func Upsertions(user, password string) ([]kmsg.AlterUserSCRAMCredentialsRequestUpsertion, error) {
	var all []kmsg.AlterUserSCRAMCredentialsRequestUpsertion
	for _, m := range []*scramMechanism{newScram256(nil), newScram512(nil)} {
		salt := make([]byte, usualForm.SaltBytes)
		_, _ = rand.Read(salt) // never fails
		salted, err := pbkdf2.Key(m.hash, password, salt, int(usualForm.Iterations), m.hash().Size())
		if err != nil {
			return nil, fmt.Errorf("derive the credential of user %s: %w", user, err)
		}
		all = append(all, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: user, Mechanism: metadata.ScramNumber(m.name), Iterations: usualForm.Iterations, Salt: salt, SaltedPassword: salted})
	}
	return all, nil
}

// Proof shows that somebody knew a user's password: it is SCRAM's ClientKey (RFC 5802). A Proof
// cannot be computed from the stored credential, and guessing the password from a Proof costs as
// much as guessing it from that credential. It must be kept secret.
type Proof []byte

// ProvePassword authenticates a user outside of a Kafka connection. A failure is a *[Failure], and
// is returned only after the listener's failure delay.
func (a *Authenticator) ProvePassword(ctx context.Context, user, password string) (Proof, *Grant, error) {
	proof, grant, err := a.verify(ctx, user, password)
	if err != nil {
		clock.Sleep(ctx, clock.System{}, a.FailureDelay())
	}
	return proof, grant, err
}

// Proves reports whether proof belongs to the user's current credential. A new password has a new
// salt, so its Proof differs even if the password is the same.
func (a *Authenticator) Proves(user string, proof Proof) bool {
	m, stored := a.passwordOf(user)
	return stored.known && m.proves(proof, stored.StoredKey)
}

func (m *scramMechanism) proves(clientKey, storedKey []byte) bool {
	h := m.hash()
	h.Write(clientKey)
	return subtle.ConstantTimeCompare(h.Sum(nil), storedKey) == 1
}
