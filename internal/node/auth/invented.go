package auth

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

// formOf returns the iteration counts and salt lengths that a user's SCRAM challenges show.
//
// SCRAM reveals them before the client has proven anything. If all real users had 4,096 iterations
// and unknown names got 8,192, anyone could test which users exist. So an unknown user gets one of
// the existing forms, chosen deterministically in proportion to the users that have it, and so that
// adding a user changes the choice for few names. Both mechanisms are chosen together, because
// clients can compare them.
func (a *Authenticator) formOf(img *metadata.Image, user string) metadata.UserForm {
	chosen, least := metadata.UserForm{SHA256: usualForm, SHA512: usualForm}, math.Inf(1)
	for f, users := range img.UserForms() {
		random := a.scram[config.ScramSHA256].draw(fmt.Sprint("form", f), user, metadata.ScramForm{})
		draw := float64(binary.BigEndian.Uint64(random)>>11) + 0.5
		if wait := -math.Log(draw/(1<<53)) / float64(users); wait < least {
			chosen, least = f, wait
		}
	}
	if own := img.UserForm(user); own != (metadata.UserForm{}) {
		return own
	}
	return chosen
}

// invented returns a fake credential that no password matches. Like a real one, it is the same on
// every call, and its salt changes only if its form does, as with a new password. If the user has
// only the other mechanism, the fake takes that mechanism's form.
func (m *scramMechanism) invented(user string, of metadata.UserForm) metadata.ScramCredential {
	form := cmp.Or(of.SHA256, of.SHA512)
	if m.name == config.ScramSHA512 {
		form = cmp.Or(of.SHA512, of.SHA256)
	}
	random := rand.NewChaCha8([32]byte(m.draw("credential", user, form)))
	read := func(n int) []byte {
		b := make([]byte, n)
		_, _ = random.Read(b) // never fails
		return b
	}
	c := metadata.ScramCredential{StoredKey: read(m.hash().Size()), ServerKey: read(m.hash().Size()), Iterations: form.Iterations}
	switch c.Salt = read(form.SaltBytes); {
	case of.OneSalt && m.name == config.ScramSHA512:
		c.Salt = m.a.scram[config.ScramSHA256].invented(user, of).Salt
	case form.SaltBytes == 0:
		number := read(17)
		number[0] &= 3 // 130 bits
		c.Salt = []byte(new(big.Int).SetBytes(number).Text(36))
	case form.Alphabet != "":
		for i := range c.Salt {
			c.Salt[i] = form.Alphabet[random.Uint64()%uint64(len(form.Alphabet))]
		}
	}
	return c
}

// draw returns 32 random bytes that depend only on the cluster's secret and the arguments.
func (m *scramMechanism) draw(what, user string, f metadata.ScramForm) []byte {
	return m.sign(m.a.opts.Secret(), fmt.Appendf(nil, "%s\x00%s\x00%d\x00%d\x00%s", m.name, what, f.Iterations, f.SaltBytes, user))[:32]
}
