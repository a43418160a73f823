package metadata

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"fmt"
	"hash"
	"iter"
	"log/slog"
	"slices"
	"strings"

	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/metadata/tree"
)

// The mechanisms of SCRAM credentials.
const (
	ScramSHA256 = "SCRAM-SHA-256"
	ScramSHA512 = "SCRAM-SHA-512"
)

// scramMechanisms has the mechanisms by Kafka's numbers.
var scramMechanisms = [...]string{1: ScramSHA256, 2: ScramSHA512}

// ScramMechanism returns the mechanism with Kafka's number, "" if there is none.
func ScramMechanism(number int8) string {
	if number < 1 || int(number) >= len(scramMechanisms) {
		return ""
	}
	return scramMechanisms[number]
}

// ScramNumber is the inverse of ScramMechanism; 0 for an unknown mechanism.
func ScramNumber(mechanism string) int8 {
	return int8(max(0, slices.Index(scramMechanisms[:], mechanism)))
}

// ScramUser names a credential: a user has one for each mechanism.
type ScramUser struct {
	Name      string
	Mechanism string
}

// ScramCredential is what a server stores instead of a password (RFC 5802). It is immutable, and
// hidden in logs and messages.
type ScramCredential struct {
	Salt       []byte
	StoredKey  []byte
	ServerKey  []byte
	Iterations int32
	// Generation compares the two credentials of a user: the one with the lower number has kept its
	// password while the other's was replaced. Hashes cannot tell that, because their salts differ.
	Generation uint32
	// Origin identifies the change that has created the credential or ended its connections. Other
	// new passwords keep it. A standby sees only the states of its primary, not the changes between
	// them, and tells by it whether connections must end. It is 0 if that change is unknown.
	Origin uint64
	// Since is the offset since which the user has had a credential for the mechanism without
	// interruption, as far as this node knows. A new password changes it only with Origin. It is
	// not stored, and can differ between nodes.
	Since Offset
}

// NewScramCredential derives the credential from a salted password, which is not kept. For an
// unknown mechanism, the credential has no keys.
func NewScramCredential(mechanism string, salt, saltedPassword []byte, iterations int32) ScramCredential {
	c := ScramCredential{Salt: slices.Clone(salt), Iterations: iterations}
	digest := map[string]func() hash.Hash{ScramSHA256: sha256.New, ScramSHA512: sha512.New}[mechanism]
	if digest == nil || len(saltedPassword) == 0 {
		return c
	}
	mac := func(text string) []byte {
		h := hmac.New(digest, saltedPassword)
		_, _ = h.Write([]byte(text))
		return h.Sum(nil)
	}
	stored := digest()
	_, _ = stored.Write(mac("Client Key"))
	c.StoredKey, c.ServerKey = stored.Sum(nil), mac("Server Key")
	return c
}

// setCredential sets a user's credential, or removes it if it has no iterations.
func (img *Image) setCredential(u ScramUser, c ScramCredential) {
	img.countUserForm(u.Name, -1)
	defer img.countUserForm(u.Name, 1)
	if c.Iterations == 0 {
		img.credentials = tree.Without(img.credentials, u)
		return
	}
	c.Since = img.offset
	if old, ok := tree.Get(img.credentials, u); ok && old.Origin == c.Origin {
		c.Since = old.Since
	}
	img.credentials = tree.With(img.credentials, u, c)
}

// Succeeding prepares img, which comes from a snapshot, to replace the image earlier. Each
// unchanged credential keeps its Since from earlier. Other credentials count as new, because the
// snapshot does not tell whether they were removed meanwhile.
func (img *Image) Succeeding(earlier *Image) *Image {
	next := *img
	for u, old := range tree.All(earlier.credentials) {
		if c, ok := tree.Get(img.credentials, u); ok && bytes.Equal(c.StoredKey, old.StoredKey) {
			c.Since = old.Since
			next.credentials = tree.With(next.credentials, u, c)
		}
	}
	return &next
}

// Secret returns random bytes that are the same on all nodes and never change; nil before the first
// registration of a broker at level 4. They must not appear in logs and responses.
func (img *Image) Secret() []byte { return img.secret }

const hidden = "[hidden]"

// Format hides the credential from all verbs of package fmt.
func (ScramCredential) Format(s fmt.State, _ rune) { _, _ = s.Write([]byte(hidden)) }

// LogValue hides the credential from package slog.
func (ScramCredential) LogValue() slog.Value { return slog.StringValue(hidden) }

// MarshalText redacts the credential when it is encoded as text or JSON.
func (ScramCredential) MarshalText() ([]byte, error) { return []byte(hidden), nil }

// ScramCredential returns a user's credential for a mechanism such as ScramSHA256.
func (img *Image) ScramCredential(user, mechanism string) (ScramCredential, bool) {
	return tree.Get(img.credentials, ScramUser{user, mechanism})
}

// OtherScram returns the mechanism of a user's other credential.
func OtherScram(mechanism string) string {
	if mechanism == ScramSHA256 {
		return ScramSHA512
	}
	return ScramSHA256
}

// HasOldPassword reports whether a credential has stayed as it was when the user's password for the
// other mechanism was replaced.
func (img *Image) HasOldPassword(u ScramUser) bool {
	own, exists := img.ScramCredential(u.Name, u.Mechanism)
	other, _ := img.ScramCredential(u.Name, OtherScram(u.Mechanism))
	return exists && own.Generation < other.Generation
}

// ScramCredentials yields all credentials, sorted by user and mechanism.
func (img *Image) ScramCredentials() iter.Seq2[ScramUser, ScramCredential] {
	return tree.All(img.credentials)
}

// ScramCredentialCount returns the number of credentials.
func (img *Image) ScramCredentialCount() int { return tree.Len(img.credentials) }

// ScramMessage converts a credential; the zero credential in a ScramCredentialChanged removes the
// user's credential.
func ScramMessage(u ScramUser, c ScramCredential) *pb.ScramCredential {
	return &pb.ScramCredential{User: u.Name, Mechanism: int32(ScramNumber(u.Mechanism)), Salt: slices.Clone(c.Salt),
		StoredKey: slices.Clone(c.StoredKey), ServerKey: slices.Clone(c.ServerKey), Iterations: c.Iterations,
		Generation: c.Generation, Origin: c.Origin}
}

// ScramOf is the inverse of ScramMessage. The mechanism is empty if this release does not know it.
func ScramOf(m *pb.ScramCredential) (ScramUser, ScramCredential) {
	number := m.GetMechanism()
	if number != int32(int8(number)) {
		number = 0
	}
	return ScramUser{m.GetUser(), ScramMechanism(int8(number))}, ScramCredential{
		Salt: slices.Clone(m.GetSalt()), Iterations: m.GetIterations(),
		StoredKey: slices.Clone(m.GetStoredKey()), ServerKey: slices.Clone(m.GetServerKey()),
		Generation: m.GetGeneration(), Origin: m.GetOrigin(),
	}
}

func checkScram(m *pb.ScramCredential) error {
	if u, _ := ScramOf(m); u.Mechanism == "" || m.GetIterations() < 0 {
		return fmt.Errorf("credential of user %q: unknown SCRAM mechanism %d, or %d iterations", m.GetUser(), m.GetMechanism(), m.GetIterations())
	}
	return nil
}

func (f *fold) scramCredentialChanged(m *pb.ScramCredentialChanged) {
	u, c := ScramOf(m.GetCredential())
	f.img.setCredential(u, c)
	if !f.img.HasPassword("User:" + u.Name) {
		f.img.tokens.removeUser(u.Name)
	}
}

// ScramForm describes what a client can see of a credential before it has authenticated: the
// iterations, and the length and alphabet of the salt. These reveal which tool created the
// credential. The zero form means no credential.
type ScramForm struct {
	Iterations int32
	SaltBytes  int    // 0 for the salts of Kafka's tools, which are 130 random bits in base 36
	Alphabet   string // the character set of a salt that is text; empty for a binary salt
}

// UserForm holds the ScramForm of both credentials of a user.
type UserForm struct {
	SHA256, SHA512 ScramForm
	OneSalt        bool // both credentials have the same salt
}

const (
	base36 = "0123456789abcdefghijklmnopqrstuvwxyz"
	base62 = base36 + "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
)

// alphabets are the character sets of salts that tools write as text, smallest first.
var alphabets = []string{base36[:16], base36, base62 + "+/", base62 + "-_"}

func formOf(c ScramCredential) ScramForm {
	f := ScramForm{Iterations: c.Iterations, SaltBytes: len(c.Salt)}
	for _, alphabet := range alphabets {
		if len(c.Salt) > 0 && len(bytes.Trim(c.Salt, alphabet)) == 0 {
			f.Alphabet = alphabet
			break
		}
	}
	if f.Alphabet == base36 && f.SaltBytes > 20 && f.SaltBytes <= 26 {
		f.SaltBytes = 0
	}
	return f
}

func compareUserForms(a, b UserForm) int {
	compare := func(a, b ScramForm) int {
		return cmp.Or(cmp.Compare(a.Iterations, b.Iterations), cmp.Compare(a.SaltBytes, b.SaltBytes),
			strings.Compare(a.Alphabet, b.Alphabet))
	}
	order := cmp.Or(compare(a.SHA256, b.SHA256), compare(a.SHA512, b.SHA512))
	switch {
	case order != 0 || a.OneSalt == b.OneSalt:
		return order
	case a.OneSalt:
		return 1
	}
	return -1
}

// UserForm returns the form of a user's credentials; the zero form for an unknown user.
func (img *Image) UserForm(user string) UserForm {
	a, ok := img.ScramCredential(user, ScramSHA256)
	b, _ := img.ScramCredential(user, ScramSHA512)
	return UserForm{SHA256: formOf(a), SHA512: formOf(b), OneSalt: ok && bytes.Equal(a.Salt, b.Salt)}
}

// UserForms yields the forms of the cluster's users, and how many users have each of them.
func (img *Image) UserForms() iter.Seq2[UserForm, int] { return tree.All(img.userForms) }

// countUserForm adds change to the number of users who have the same form as this user.
func (img *Image) countUserForm(user string, change int) {
	f := img.UserForm(user)
	if f == (UserForm{}) {
		return
	}
	if n, _ := tree.Get(img.userForms, f); n+change > 0 {
		img.userForms = tree.With(img.userForms, f, n+change)
	} else {
		img.userForms = tree.Without(img.userForms, f)
	}
}
