package metadata

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// TokenDigest is the SHA-256 of a token's HMAC. It identifies the token, but allows no login.
type TokenDigest [sha256.Size]byte

// Token is a delegation token (KIP-48) without its HMAC. It is immutable. Users are named without
// the prefix "User:", and times count from 1970.
type Token struct {
	ID           string
	Digest       TokenDigest
	Owner        string // the user as whom the token logs in
	Requester    string // the user who created it (KIP-373)
	Renewers     []string
	IssueMillis  int64
	ExpiryMillis int64 // when the token expires; the only field that changes
	MaxMillis    int64 // the latest expiry that a renewal can set
}

// Expired reports whether the token is no longer valid.
func (t *Token) Expired(now time.Time) bool { return t.ExpiryMillis < now.UnixMilli() }

// RenewableBy reports whether a user may change the token's expiry.
func (t *Token) RenewableBy(user string) bool {
	return user == t.Owner || slices.Contains(t.Renewers, user)
}

// Names reports whether a user is the token's owner, its requester or a renewer.
func (t *Token) Names(user string) bool { return user == t.Requester || t.RenewableBy(user) }

// Weight returns how many tokens this one counts as towards the limits: 1, plus 1 for each 256
// bytes of user names. Each renewer counts as at least 32 bytes, which it takes in memory.
func (t *Token) Weight() int {
	size := len(t.Owner) + len(t.Requester)
	for _, name := range t.Renewers {
		size += max(32, len(name))
	}
	return 1 + size/256
}

// ChangeTokens changes delegation tokens. Exactly one of the fields before Reason is set. Running
// the command twice does no harm.
type ChangeTokens struct {
	Create *CreateToken `json:",omitempty"`
	Renew  *RenewToken  `json:",omitempty"`
	Copy   []Token      `json:",omitempty"` // adds or replaces tokens of another cluster
	Remove []string     `json:",omitempty"` // IDs of the tokens to remove; they need not exist
	// Sweep removes up to TokensPerChange tokens that have expired at this time.
	Sweep  time.Time `json:",omitzero"`
	Reason string
}

// TokensPerChange is the number of tokens that one command should copy or remove at most.
const TokensPerChange = 1000

// CreateToken adds a token.
type CreateToken struct {
	Token Token
	// Salts is the result of Image.Salts for the requester when the requester's login was checked.
	// The command fails if the salts have changed since. Otherwise a token that is created just as
	// its user is removed could outlive the user.
	Salts []byte
}

// RenewToken sets the expiry of a token that has not expired at Now.
type RenewToken struct {
	ID           string
	ExpiryMillis int64
	Now          time.Time
}

// tokens are the delegation tokens of an image.
type tokens struct {
	byID     tree.Map[string, *Token]
	byDigest tree.Map[TokenDigest, *Token]
	owned    tree.Map[string, int] // the weight of the tokens of each owner
	weight   int                   // the total weight of all tokens
}

func noTokens() tokens {
	return tokens{
		byID:     tree.New[string, *Token](strings.Compare),
		byDigest: tree.New[TokenDigest, *Token](func(a, b TokenDigest) int { return bytes.Compare(a[:], b[:]) }),
		owned:    tree.New[string, int](strings.Compare),
	}
}

func (s *tokens) set(t *Token) {
	s.remove(t.ID)
	n, _ := tree.Get(s.owned, t.Owner)
	s.byID = tree.With(s.byID, t.ID, t)
	s.byDigest = tree.With(s.byDigest, t.Digest, t)
	s.owned = tree.With(s.owned, t.Owner, n+t.Weight())
	s.weight += t.Weight()
}

func (s *tokens) remove(id string) {
	t, ok := tree.Get(s.byID, id)
	if !ok {
		return
	}
	s.byID, s.byDigest = tree.Without(s.byID, id), tree.Without(s.byDigest, t.Digest)
	s.weight -= t.Weight()
	if n, _ := tree.Get(s.owned, t.Owner); n > t.Weight() {
		s.owned = tree.With(s.owned, t.Owner, n-t.Weight())
	} else {
		s.owned = tree.Without(s.owned, t.Owner)
	}
}

// removeUser removes the tokens that a user owns or has requested.
func (s *tokens) removeUser(user string) {
	for id, t := range tree.All(s.byID) {
		if t.Owner == user || t.Requester == user {
			s.remove(id)
		}
	}
}

// Token returns a delegation token, which may have expired; nil if there is none.
func (img *Image) Token(id string) *Token {
	t, _ := tree.Get(img.tokens.byID, id)
	return t
}

// TokenByDigest is like Token, but looks the token up by its digest.
func (img *Image) TokenByDigest(d TokenDigest) *Token {
	t, _ := tree.Get(img.tokens.byDigest, d)
	return t
}

// Tokens yields all delegation tokens, sorted by ID.
func (img *Image) Tokens() iter.Seq2[string, *Token] { return tree.All(img.tokens.byID) }

// TokenWeight returns the weight of all delegation tokens, and of those of one owner.
func (img *Image) TokenWeight(owner string) (all, owned int) {
	owned, _ = tree.Get(img.tokens.owned, owner)
	return img.tokens.weight, owned
}

// Salts returns the salts of a user's credentials, which change with each new password; none if the
// user has no password.
func (img *Image) Salts(user string) []byte {
	a, _ := img.ScramCredential(user, ScramSHA256)
	b, _ := img.ScramCredential(user, ScramSHA512)
	return slices.Concat(a.Salt, b.Salt)
}

// TokenMessage converts a token.
func TokenMessage(t *Token) *pb.Token {
	return &pb.Token{Id: t.ID, Digest: slices.Clone(t.Digest[:]), Owner: t.Owner, Requester: t.Requester,
		Renewers: slices.Clone(t.Renewers), IssueMs: t.IssueMillis, ExpiryMs: t.ExpiryMillis, MaxMs: t.MaxMillis}
}

// tokenOf converts a message that checkToken has accepted.
func tokenOf(m *pb.Token) *Token {
	return &Token{ID: m.GetId(), Digest: TokenDigest(m.GetDigest()), Owner: m.GetOwner(), Requester: m.GetRequester(),
		Renewers: slices.Clone(m.GetRenewers()), IssueMillis: m.GetIssueMs(), ExpiryMillis: m.GetExpiryMs(), MaxMillis: m.GetMaxMs()}
}

func checkToken(m *pb.Token) error {
	if n := len(m.GetDigest()); n != sha256.Size {
		return fmt.Errorf("the digest of delegation token %q has %d bytes, want %d", m.GetId(), n, sha256.Size)
	}
	return nil
}
