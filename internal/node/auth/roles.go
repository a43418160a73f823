package auth

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/acl"
)

// claimedRolesMax limits the roles of a token, because each check of a permission looks at all.
const claimedRolesMax = 1000

// ErrRolesClaim means that a token is valid, but does not tell its roles. Such a token is refused:
// issuers also leave the claim out when a user has too many roles, one of which may have a DENY.
var ErrRolesClaim = errors.New("cannot read the token's roles")

// Roles returns the sorted roles that the login's token claims. The result is nil only if the login
// takes no roles from a token. The caller must not modify it.
func (g *Grant) Roles() []string {
	if g == nil {
		return nil
	}
	return g.roles
}

// Roles returns [Grant.Roles] of the last authentication.
func (s *Session) Roles() []string { return s.grant.Load().Roles() }

// claimedRoles returns the roles in the claim with the given name; nil if the name is empty.
// Errors point to the setting key.
func claimedRoles(claims map[string]any, name, key string) ([]string, error) {
	if name == "" {
		return nil, nil
	}
	roles := []string{}
	switch value := findClaim(claims, name).(type) {
	case nil:
		return nil, fmt.Errorf("%w: it has no claim %s; let the issuer add the claim, or change %s", ErrRolesClaim, name, key)
	case string:
		roles = append(roles, claimTexts(name, value)...)
	case []any:
		for _, element := range value {
			role, ok := element.(string)
			if !ok {
				return nil, fmt.Errorf("%w: the claim %s has an element that is not a string", ErrRolesClaim, name)
			}
			roles = append(roles, role)
		}
	default:
		return nil, fmt.Errorf("%w: the claim %s is neither a string nor a list; check %s", ErrRolesClaim, name, key)
	}
	if len(roles) > claimedRolesMax {
		return nil, fmt.Errorf("%w: the claim %s has %d, but the limit is %d; let the issuer filter them",
			ErrRolesClaim, name, len(roles), claimedRolesMax)
	}
	for _, role := range roles {
		if err := acl.CheckRole(role); err != nil {
			return nil, fmt.Errorf("%w: claim %s: %w", ErrRolesClaim, name, err)
		}
	}
	slices.Sort(roles)
	return slices.Compact(roles), nil
}

// findClaim returns a claim, or nil. A dot in the path leads into an object, unless it is a part of
// a name, as in https://example.com/roles.
func findClaim(claims map[string]any, path string) any {
	if value, ok := claims[path]; ok {
		return value
	}
	for dot := strings.LastIndex(path, "."); dot >= 0; dot = strings.LastIndex(path[:dot], ".") {
		if inner, ok := claims[path[:dot]].(map[string]any); ok {
			return findClaim(inner, path[dot+1:])
		}
	}
	return nil
}

// CheckTokenWithAny is [Authenticator.CheckToken] for a token that any of several listeners may
// accept. Listeners that read roles decide first, so that the others offer no way around a DENY.
func CheckTokenWithAny(ctx context.Context, listeners []*Authenticator, token string) (user string, _ *Grant, _ error) {
	var reasons []string
	final := false
	for _, readsRoles := range []bool{true, false} {
		for _, a := range listeners {
			if (a.tokens.conf.RolesClaim != "") != readsRoles {
				continue
			}
			user, grant, err := a.CheckToken(ctx, token)
			if err == nil {
				return user, grant, nil
			}
			reasons = append(reasons, err.Error())
			final = final || errors.Is(err, ErrRolesClaim) || errors.Is(err, errUnverified) || errors.Is(err, errRequired)
		}
		if final {
			break
		}
	}
	return "", nil, errors.New(strings.Join(slices.Compact(reasons), "; "))
}
