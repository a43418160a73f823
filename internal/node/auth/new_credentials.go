package auth

import (
	"crypto/pbkdf2"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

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
