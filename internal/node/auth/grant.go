package auth

import (
	"fmt"

	"chronik/internal/cluster/metadata"
)

// Grant ties a login to the credential that it used, so that the login ends when the credential is
// removed. Users from the configuration file have a nil Grant, which is never revoked.
type Grant struct {
	exists func() bool
	what   string // the credential, for the log
	// delegated means that the credential is a delegation token.
	delegated bool
}

// Revoked returns an error if the credential no longer exists. It does not block, and is cheap
// enough to be called for each request.
func (g *Grant) Revoked() error {
	if g == nil || g.exists() {
		return nil
	}
	if g.delegated {
		return fmt.Errorf("%s has expired or was removed", g.what)
	}
	return fmt.Errorf("%s was removed", g.what)
}

// credentialGrant returns the Grant of a user of the cluster. A new password does not revoke the
// grant. Removing the user does, even if the user is created again before the grant is next
// checked.
func (a *Authenticator) credentialGrant(user, mechanism string, since metadata.Offset) *Grant {
	return &Grant{what: fmt.Sprintf("the %s credential of user %q", mechanism, user), exists: func() bool {
		c, ok := a.opts.Image().ScramCredential(user, mechanism)
		return ok && c.Since == since
	}}
}
