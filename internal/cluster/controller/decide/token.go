package decide

import (
	"bytes"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// tokensPerOwner keeps one user from taking all of the cluster's accessMax tokens.
const tokensPerOwner = 10_000

func (s State) changeTokens(c metadata.ChangeTokens) (Decision, error) {
	if err := s.Image.CheckTokenLevel(); err != nil {
		return Decision{}, err
	}
	set, removed := c.Copy, c.Remove
	switch {
	case c.Create != nil && s.Image.Token(c.Create.Token.ID) == nil: // otherwise this is a retry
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
