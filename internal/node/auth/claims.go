package auth

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/config"
)

// ClaimKeys are the settings that the error of a refused token points to.
type ClaimKeys struct{ Subject, Roles, Required string }

var listenerClaimKeys = ClaimKeys{config.SubjectClaimKey, config.RolesClaimKey, config.RequiredClaimsKey}

var errRequired = errors.New("requires the claim")

// readClaims returns the user and the roles in the claims of a valid token.
func (v *tokenVerifier) readClaims(claims map[string]any) (user string, roles []string, err error) {
	user, _ = claims[v.conf.SubjectClaim].(string)
	if user == "" {
		return "", nil, fmt.Errorf("the token has no claim %s with a name: let the issuer add it, or set %s", v.conf.SubjectClaim, v.settings.Subject)
	}
	for _, name := range slices.Sorted(maps.Keys(v.conf.Required)) {
		want := v.conf.Required[name]
		have := claimTexts(name, findClaim(claims, name))
		if !slices.ContainsFunc(have, func(value string) bool { return slices.Contains(want, value) }) {
			return "", nil, fmt.Errorf("user %.100q: %s %w %s to be one of %q, but the token has %.200s",
				user, v.settings.Required, errRequired, name, want, fmt.Sprintf("%q", have))
		}
	}
	if err := CheckVerified(claims, user); err != nil {
		return "", nil, err
	}
	if roles, err = claimedRoles(claims, v.conf.RolesClaim, v.settings.Roles); err != nil {
		return "", nil, fmt.Errorf("user %.100q: %w", user, err)
	}
	return user, roles, nil
}

// claimTexts returns the value of a claim, or its elements, as a setting would spell them.
func claimTexts(name string, value any) (texts []string) {
	switch value := value.(type) {
	case string:
		// Only scopes are separated by spaces (RFC 8693, 4.2). "former admins" is one value.
		if name == "scope" || name == "scp" {
			return strings.Fields(value)
		}
		if value != "" {
			return []string{value}
		}
	case bool:
		return []string{strconv.FormatBool(value)}
	case float64:
		return []string{strconv.FormatFloat(value, 'f', -1, 64)}
	case []any:
		for _, element := range value {
			texts = append(texts, claimTexts(name, element)...)
		}
	}
	return texts
}

// verifications pairs the claims that users can enter themselves with the claims that say whether
// the issuer has checked them. xms_edov is that of Entra ID.
var verifications = []struct{ claim, flag string }{
	{"email", "email_verified"}, {"email", "xms_edov"}, {"phone_number", "phone_number_verified"},
}

var errUnverified = errors.New("the issuer has not verified this name")

// CheckVerified returns an error if the user's name is an address that the claims mark as
// unverified. It compares values, because issuers copy the address into claims such as
// preferred_username. A missing mark is accepted, because many issuers never send one.
func CheckVerified(claims map[string]any, user string) error {
	for _, v := range verifications {
		address, _ := claims[v.claim].(string)
		if claims[v.flag] == nil || !strings.EqualFold(address, user) {
			continue
		}
		flag := fmt.Sprint(claims[v.flag]) // some issuers send a string
		if verified, _ := strconv.ParseBool(flag); !verified {
			return fmt.Errorf("user %.100q: %w (%s=%.20s); verify it there, or name users by another claim", user, errUnverified, v.flag, flag)
		}
	}
	return nil
}
