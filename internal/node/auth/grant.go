package auth

import (
	"fmt"

	"chronik/internal/cluster/metadata"
)

// Grant ties a login to the credential that it was made with. A nil Grant is never revoked, as that
// of a user in the configuration.
type Grant struct {
	exists func() bool
	what   string // the credential, for the log
}

// Revoked returns an error if the credential no longer exists. It does not block, and is cheap
// enough to be called for each request.
func (g *Grant) Revoked() error {
	if g == nil || g.exists() {
		return nil
	}
	return fmt.Errorf("%s was removed", g.what)
}

// credentialGrant returns the Grant of a user of the cluster. A new password does not revoke it. A
// removal does, also if the user is created again before anyone has looked.
func (a *Authenticator) credentialGrant(user, mechanism string, since metadata.Offset) *Grant {
	return &Grant{what: fmt.Sprintf("the %s credential of user %q", mechanism, user), exists: func() bool {
		c, ok := a.opts.Image().ScramCredential(user, mechanism)
		return ok && c.Since == since
	}}
}
