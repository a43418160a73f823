package auth

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"fmt"

	"chronik/internal/cluster/metadata"
)

// NewCredentials returns the credentials of a user with this password, for all SCRAM mechanisms.
func NewCredentials(user, password string) ([]metadata.ScramChange, error) {
	var all []metadata.ScramChange
	for _, m := range []*scramMechanism{newScram256(nil), newScram512(nil)} {
		salt := make([]byte, usualForm.SaltBytes)
		_, _ = rand.Read(salt) // never fails
		salted, err := pbkdf2.Key(m.hash, password, salt, int(usualForm.Iterations), m.hash().Size())
		if err != nil {
			return nil, fmt.Errorf("derive the credential of user %s: %w", user, err)
		}
		all = append(all, metadata.ScramChange{User: metadata.ScramUser{Name: user, Mechanism: m.name},
			Credential: metadata.NewScramCredential(m.name, salt, salted, usualForm.Iterations)})
	}
	return all, nil
}
