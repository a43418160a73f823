package decide

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

const (
	// accessMax limits the number of ACLs in a cluster, and likewise of credentials, delegation
	// tokens, members of roles, and entities with quotas.
	accessMax = 100_000
	// accessNameMax is the longest name of a user, client ID or address in bytes.
	accessNameMax = 1024

	// The bounds of a credential's iterations (KIP-554).
	iterationsMin = 4096
	iterationsMax = 16384
)

// changeACLs writes only the ACLs that actually change.
func (s State) changeACLs(c metadata.ChangeACLs) (Decision, error) {
	for _, r := range c.Add {
		if err := r.Check(); err != nil {
			return Decision{}, kafka.ErrInvalidRequest.With("%v", err)
		}
	}
	removed := sortedRules(c.Remove, s.Image.ACLs().Has)
	rest := s.Image.ACLs().With(nil, removed)
	added := sortedRules(c.Add, func(r acl.Rule) bool { return !rest.Has(r) })
	if total := rest.Len() + len(added); total > accessMax && len(added) > 0 {
		return Decision{}, kafka.ErrPolicyViolation.With("the cluster would have %d ACLs, but the limit is %d; use prefixed ACLs",
			total, accessMax)
	}
	if len(removed)+len(added) == 0 {
		return Decision{}, nil
	}
	return Decision{Records: []*pb.Record{{
		Reason: reasonOr(c.Reason, "access control changed"),
		Kind: &pb.Record_AclsChanged{AclsChanged: &pb.AclsChanged{
			Removed: lists.Map(removed, metadata.ACLMessage), Added: lists.Map(added, metadata.ACLMessage)}},
	}}}, nil
}

// checkMembers checks the members that a change adds, if it is the change of a role.
func (s State) checkMembers(m *pb.ConfigChanged) error {
	if metadata.ResourceType(m.GetResourceType()) != metadata.RoleResource {
		return nil
	}
	for _, e := range m.GetSet() {
		if err := (acl.Member{Role: m.GetResourceName(), Principal: e.GetKey()}).Check(); err != nil {
			return kafka.ErrInvalidRequest.With("%v", err)
		}
	}
	if total := s.Image.ACLs().MemberCount() + len(m.GetSet()) - len(m.GetRemoved()); total > accessMax {
		return kafka.ErrPolicyViolation.With("the roles would have %d members together, but the limit is %d; "+
			"remove members, or take roles from OAuth tokens", total, accessMax)
	}
	return nil
}

// sortedRules returns the ACLs that pass the filter, sorted and without duplicates.
func sortedRules(rules []acl.Rule, keep func(acl.Rule) bool) []acl.Rule {
	rules = slices.DeleteFunc(slices.Clone(rules), func(r acl.Rule) bool { return !keep(r) })
	slices.SortFunc(rules, acl.Compare)
	return slices.Compact(rules)
}

// changeScram answers with one error per change, nil if the change is accepted.
func (s State) changeScram(c metadata.ChangeScramCredentials) (Decision, error) {
	errs := make([]error, len(c.Changes))
	var d Decision
	count := s.Image.ScramCredentialCount()
	changed := map[metadata.ScramUser]bool{}
	for _, change := range c.Changes {
		changed[change.User] = true
	}
	for i, change := range c.Changes {
		_, exists := s.Image.ScramCredential(change.User.Name, change.User.Mechanism)
		if errs[i] = checkCredential(change, exists); errs[i] == nil {
			errs[i] = s.keepPassword(change)
		}
		if errs[i] == nil && !exists {
			if count++; count > accessMax {
				errs[i] = kafka.ErrPolicyViolation.With("the cluster has reached the limit of %d credentials", accessMax)
			}
		}
		if errs[i] == nil {
			change.Credential.Generation = s.generationOf(change, changed)
			change.Credential.Origin = s.originOf(change, c.EndConnections)
			d.Records = append(d.Records, credentialRecord(change, c.Reason))
		}
	}
	if c.EndConnections {
		removals, err := s.endConnections(c, errs)
		if err != nil {
			return Decision{}, err
		}
		d.Records = append(removals, d.Records...)
	}
	d.Answer = func(*metadata.Image) any { return errs }
	return d, nil
}

// generationOf returns the Generation of a changed credential. Kafka's API changes one mechanism at
// a time, so a new password gets ahead of the other one, or catches up with it. changed has all
// credentials of the command: a restore sets both of a user, with the generations that they had.
func (s State) generationOf(c metadata.ScramChange, changed map[metadata.ScramUser]bool) uint32 {
	sibling := metadata.ScramUser{Name: c.User.Name, Mechanism: metadata.OtherScram(c.User.Mechanism)}
	other, hasOther := s.Image.ScramCredential(sibling.Name, sibling.Mechanism)
	old, replaces := s.Image.ScramCredential(c.User.Name, c.User.Mechanism)
	switch {
	case c.Credential.Iterations == 0, !s.Image.Has(compat.PasswordGenerations):
		return 0
	case changed[sibling]:
		return c.Credential.Generation
	case replaces && bytes.Equal(old.StoredKey, c.Credential.StoredKey):
		return old.Generation // the same salt and password, as in a retry or from Strimzi's operator
	case hasOther && replaces && old.Generation >= other.Generation:
		return other.Generation + 1
	}
	return other.Generation
}

// originOf returns the Origin of a changed credential. Only a copy of another cluster's credential
// comes with one.
func (s State) originOf(c metadata.ScramChange, endsConnections bool) uint64 {
	old, replaces := s.Image.ScramCredential(c.User.Name, c.User.Mechanism)
	switch {
	case c.Credential.Iterations == 0, !s.Image.Has(compat.CredentialOrigins):
		return 0
	case c.Credential.Origin != 0:
		return c.Credential.Origin
	case replaces && !endsConnections:
		return old.Origin
	case s.Image.Follows() != "":
		return 0 // the standbys of one primary must agree, because one may come to follow another
	}
	// The offset alone could recur in a promoted standby.
	sum := sha256.Sum256(fmt.Append(nil, s.Image.ClusterID(), " ", int64(s.Image.Offset())))
	return binary.BigEndian.Uint64(sum[:])
}

// endConnections returns records that remove all credentials of the users whose passwords the
// command sets. Nodes close the connections of a removed credential. errs holds the error of each
// change; any error rejects the whole command, so that no user is left without a password.
func (s State) endConnections(c metadata.ChangeScramCredentials, errs []error) ([]*pb.Record, error) {
	var records []*pb.Record
	removed := map[metadata.ScramUser]bool{}
	for i, change := range c.Changes {
		if errs[i] != nil {
			return nil, errs[i]
		}
		if change.Credential.Iterations == 0 {
			return nil, kafka.ErrInvalidRequest.With("a request that ends connections can only set passwords")
		}
		for _, mechanism := range []string{metadata.ScramSHA256, metadata.ScramSHA512} {
			u := metadata.ScramUser{Name: change.User.Name, Mechanism: mechanism}
			if _, ok := s.Image.ScramCredential(u.Name, mechanism); ok && !removed[u] {
				removed[u] = true
				records = append(records, credentialRecord(metadata.ScramChange{User: u}, c.Reason))
			}
		}
	}
	return records, nil
}

func credentialRecord(c metadata.ScramChange, reason string) *pb.Record {
	return &pb.Record{
		Reason: reasonOr(reason, "credential changed"),
		Kind: &pb.Record_ScramCredentialChanged{ScramCredentialChanged: &pb.ScramCredentialChanged{
			Credential: metadata.ScramMessage(c.User, c.Credential)}},
	}
}

func checkCredential(c metadata.ScramChange, exists bool) error {
	n := c.Credential.Iterations
	switch {
	case c.User.Name == "":
		return kafka.ErrUnacceptableCredential.With("Username must not be empty")
	case !validText(c.User.Name) || len(c.User.Name) > accessNameMax:
		return kafka.ErrUnacceptableCredential.With("the user name %.100q is not UTF-8 or has more than %d bytes", c.User.Name, accessNameMax)
	case metadata.ScramNumber(c.User.Mechanism) == 0:
		return kafka.ErrUnsupportedSASLMechanism.With("unknown SCRAM mechanism %.100q; use %s or %s",
			c.User.Mechanism, metadata.ScramSHA256, metadata.ScramSHA512)
	case n == 0 && !exists:
		return kafka.ErrResourceNotFound.With("user %q has no credential for %s", c.User.Name, c.User.Mechanism)
	case n == 0:
		return nil
	case n < iterationsMin:
		return kafka.ErrUnacceptableCredential.With("Too few iterations: %d, at least %d are needed", n, iterationsMin)
	case n > iterationsMax:
		return kafka.ErrUnacceptableCredential.With("Too many iterations: %d, at most %d are possible", n, iterationsMax)
	case len(c.Credential.Salt) == 0 || len(c.Credential.StoredKey) == 0 || len(c.Credential.ServerKey) == 0:
		return kafka.ErrUnacceptableCredential.With("the credential of user %q has no salt or no keys", c.User.Name)
	case len(c.Credential.Salt) > accessNameMax:
		return kafka.ErrUnacceptableCredential.With("the salt of user %q has more than %d bytes", c.User.Name, accessNameMax)
	}
	return nil
}

// changeQuotas answers with one error per change, nil if the change is accepted.
func (s State) changeQuotas(c metadata.ChangeQuotas) (Decision, error) {
	errs := make([]error, len(c.Changes))
	var d Decision
	count := s.Image.Quotas().Len()
	seen := map[metadata.QuotaEntity]bool{}
	for i, change := range c.Changes {
		errs[i] = CheckQuota(change)
		if seen[change.Entity] {
			errs[i] = kafka.ErrInvalidRequest.With("Ignoring duplicate entity: %s", change.Entity)
		}
		seen[change.Entity] = true
		if errs[i] != nil {
			continue
		}
		before := s.Image.Quotas().Of(change.Entity)
		values := map[string]*float64{}
		for key, value := range change.Values {
			if old, had := before[key]; value == nil && had || value != nil && (!had || old != *value) {
				values[key] = value
			}
		}
		if len(values) == 0 {
			continue
		}
		if before == nil {
			if count++; count > accessMax {
				errs[i] = kafka.ErrPolicyViolation.With("the cluster has reached the limit of %d entities with quotas; use default quotas", accessMax)
				continue
			}
		}
		d.Records = append(d.Records, &pb.Record{
			Reason: reasonOr(c.Reason, "quota changed"),
			Kind:   &pb.Record_QuotaChanged{QuotaChanged: metadata.QuotaMessage(change.Entity, values)},
		})
	}
	d.Answer = func(*metadata.Image) any { return errs }
	return d, nil
}

// quotaKeys holds the valid quota keys: element 0 those for users and client IDs, element 1 those
// for IP addresses. A key maps to true if its quota must be an integer.
var quotaKeys = [2]map[string]bool{
	{
		metadata.ProducerByteRateQuota: true, metadata.ConsumerByteRateQuota: true,
		metadata.RequestPercentageQuota: false, metadata.ControllerMutationRateQuota: false,
	},
	{metadata.ConnectionCreationRateQuota: true},
}

// CheckQuota returns an error if a change is invalid in any cluster.
func CheckQuota(c metadata.QuotaChange) error {
	e := c.Entity
	if e == (metadata.QuotaEntity{}) || !e.IP.Absent() && !(e.User.Absent() && e.ClientID.Absent()) {
		return kafka.ErrInvalidRequest.With("Invalid client quota entity %q: it is a user, a client-id, both, or an ip", e)
	}
	for _, part := range []metadata.QuotaPart{e.User, e.ClientID, e.IP} {
		if !validText(part.Name) || len(part.Name) > accessNameMax || part.Default && part.Name != "" {
			return kafka.ErrInvalidRequest.With("the name %.100q is not UTF-8 or has more than %d bytes", part.Name, accessNameMax)
		}
	}
	keys := quotaKeys[0]
	if !e.IP.Absent() {
		keys = quotaKeys[1]
		if _, err := netip.ParseAddr(e.IP.Name); err != nil && !e.IP.Default {
			return kafka.ErrInvalidRequest.With("%.100q is not a valid IP", e.IP.Name)
		}
	}
	for key, value := range c.Values {
		integer, known := keys[key]
		switch {
		case value == nil: // a removal is valid even for an unknown key, as in Kafka
		case !known:
			return kafka.ErrInvalidRequest.With("Invalid configuration key %.100q for %s", key, e)
		case integer && math.Abs(*value-math.Round(*value)) > 1e-6:
			return kafka.ErrInvalidRequest.With("Configuration %s must be a Long value", key)
		case !(*value > 0) || math.IsInf(*value, 0): // the negated comparison also rejects NaN
			return kafka.ErrInvalidRequest.With("Configuration %s must be positive, not %v; remove the key to lift the quota", key, *value)
		}
	}
	return nil
}

// checkSuperUsers rejects the removal of a super user if it could lock everybody out. The removal
// is allowed if a remaining super user has a password in this cluster, or the command asserts that
// one can log in (SuperUserRemains).
func (s State) checkSuperUsers(c metadata.SetConfig, before string) error {
	value, named := c.Values[metadata.SuperUsersKey]
	after := kafka.OrEmpty(value)
	if !named && !c.Replace || after == before {
		return nil
	}
	if after != "" && c.Resource != (metadata.Resource{Type: metadata.BrokerResource}) {
		return kafka.ErrInvalidRequest.With("%s can be set only for all brokers", metadata.SuperUsersKey)
	}
	remaining := acl.Principals(after)
	removes := slices.ContainsFunc(acl.Principals(before), func(p string) bool { return !slices.Contains(remaining, p) })
	if !removes || c.SuperUserRemains || slices.ContainsFunc(remaining, s.Image.HasPassword) {
		return nil
	}
	if len(remaining) == 0 {
		return kafka.ErrPolicyViolation.With("the cluster needs a super user, or nobody could change its users and ACLs: add another one first")
	}
	return kafka.ErrPolicyViolation.With("%s would be the only super users, "+
		"and none of them has a password in this cluster: do this as one of them, so that it is certain "+
		"that they can log in", strings.Join(remaining, ", "))
}

// keepPassword refuses to delete the last password of a super user: the user may be the only super
// user, and a later user of the same name would inherit the permissions.
func (s State) keepPassword(c metadata.ScramChange) error {
	principal := "User:" + c.User.Name
	if c.Credential.Iterations != 0 || !slices.Contains(s.Image.ACLs().SuperUsers(), principal) {
		return nil
	}
	for _, mechanism := range []string{metadata.ScramSHA256, metadata.ScramSHA512} {
		if _, ok := s.Image.ScramCredential(c.User.Name, mechanism); ok && mechanism != c.User.Mechanism {
			return nil
		}
	}
	return kafka.ErrPolicyViolation.With("%s is a super user of the cluster: run `chronik acl super remove %s` first", principal, c.User.Name)
}

// tokensPerOwner keeps one user from taking all of the cluster's accessMax tokens.
const tokensPerOwner = 10_000

func (s State) changeTokens(c metadata.ChangeTokens) (Decision, error) {
	set, removed := c.Copy, c.Remove
	switch {
	case c.Create != nil && s.Image.Token(c.Create.Token.ID) == nil: // if the token exists, this is a retry
		if err := s.admitToken(c.Create); err != nil {
			return Decision{}, err
		}
		set = []metadata.Token{c.Create.Token}
	case c.Renew != nil:
		t := s.Image.Token(c.Renew.ID)
		if t == nil {
			return Decision{}, kafka.ErrDelegationTokenNotFound
		}
		if t.Expired(c.Renew.Now) {
			return Decision{}, kafka.ErrDelegationTokenExpired
		}
		set = []metadata.Token{*t}
		set[0].ExpiryMillis = min(c.Renew.ExpiryMillis, t.MaxMillis)
	case !c.Sweep.IsZero():
		for id, t := range s.Image.Tokens() {
			if t.Expired(c.Sweep) && len(removed) < metadata.TokensPerChange {
				removed = append(removed, id)
			}
		}
	}
	var d Decision
	reason := reasonOr(c.Reason, "delegation token changed")
	for _, t := range set {
		if !validText(t.ID, t.Owner, t.Requester) || !validText(t.Renewers...) {
			return Decision{}, kafka.ErrInvalidRequest.With("a name in delegation token %q is not UTF-8", t.ID)
		}
		d.Records = append(d.Records, &pb.Record{Reason: reason, Kind: &pb.Record_TokenChanged{TokenChanged: metadata.TokenMessage(&t)}})
	}
	for _, id := range removed {
		if s.Image.Token(id) != nil {
			d.Records = append(d.Records, &pb.Record{Reason: reason, Kind: &pb.Record_TokenRemoved{TokenRemoved: &pb.TokenRemoved{Id: id}}})
		}
	}
	return d, nil
}

func (s State) admitToken(c *metadata.CreateToken) error {
	const next = "expire unused tokens, or lower delegation.token.expiry.time.ms"
	switch all, owned := s.Image.TokenWeight(c.Token.Owner); {
	case !bytes.Equal(c.Salts, s.Image.Salts(c.Token.Requester)):
		return kafka.ErrDelegationTokenRequestNotAllowed.With("the password of user %q has just changed; log in again", c.Token.Requester)
	case owned+c.Token.Weight() > tokensPerOwner:
		return kafka.ErrPolicyViolation.With("the delegation tokens of user %q count as %d of %d; %s", c.Token.Owner, owned, tokensPerOwner, next)
	case all+c.Token.Weight() > accessMax:
		return kafka.ErrPolicyViolation.With("the delegation tokens of the cluster count as %d of %d; %s", all, accessMax, next)
	}
	return nil
}
