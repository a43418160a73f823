package auth

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"math"
	"math/big"
	"math/rand/v2"
	"strings"
	"sync"

	"github.com/xdg-go/scram"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

// usualForm is the iteration count and salt length of the credentials that `chronik user add`
// creates.
var usualForm = metadata.ScramForm{Iterations: 8192, SaltBytes: 24}

// scramMechanism is SCRAM-SHA-256 or SCRAM-SHA-512.
type scramMechanism struct {
	a         *Authenticator
	name      string
	hash      func() hash.Hash
	generator scram.HashGeneratorFcn

	configured sync.Map // credentials of the users in the configuration, by name
}

func newScram256(a *Authenticator) *scramMechanism {
	return &scramMechanism{a: a, name: config.ScramSHA256, hash: sha256.New, generator: scram.SHA256}
}

func newScram512(a *Authenticator) *scramMechanism {
	return &scramMechanism{a: a, name: config.ScramSHA512, hash: sha512.New, generator: scram.SHA512}
}

// account is a user's credential for one mechanism.
type account struct {
	metadata.ScramCredential
	known bool // false if the user does not exist; the credential is then made up
	grant *Grant
}

// find returns the credential of a user. An unknown user gets an invented credential, so that
// clients cannot find out who exists. find invents a credential for known users too, so that both
// cases take the same time.
func (m *scramMechanism) find(img *metadata.Image, user string, form metadata.UserForm) account {
	like := m.invented(user, form)
	if password, ok := m.a.opts.Security.Users[user]; ok {
		last, _ := m.configured.Load(user)
		c, _ := last.(metadata.ScramCredential)
		if !bytes.Equal(c.Salt, like.Salt) || c.Iterations != like.Iterations {
			c = m.derive(password, like.Salt, int(like.Iterations))
			m.configured.Store(user, c)
		}
		return account{ScramCredential: c, known: true}
	}
	if c, ok := img.ScramCredential(user, m.name); ok {
		return account{ScramCredential: c, known: true, grant: m.a.credentialGrant(user, m.name, c.Since)}
	}
	return account{ScramCredential: like}
}

func (m *scramMechanism) sign(key, text []byte) []byte {
	mac := hmac.New(m.hash, key)
	mac.Write(text)
	return mac.Sum(nil)
}

// derive computes a credential from a password.
func (m *scramMechanism) derive(password string, salt []byte, iterations int) metadata.ScramCredential {
	salted, err := pbkdf2.Key(m.hash, password, salt, iterations, m.hash().Size())
	if err != nil { // the salt is too short for FIPS mode
		return metadata.ScramCredential{}
	}
	return metadata.NewScramCredential(m.name, salt, salted, int32(iterations))
}

// scramExchange is an exchange with SCRAM: two messages. The library handles the first message. It
// would refuse the second message of librdkafka before 2.6.1, which sends its own part of the nonce
// twice (librdkafka#4895).
type scramExchange struct {
	mechanism *scramMechanism
	user      string
	delegated bool // user is the ID of a delegation token
	stored    account
	header    string // from the client's first message: channel binding and authorization ID
	first     string // the rest of the client's first message
	challenge string // the server's answer: nonce, salt, iterations
}

func (e *scramExchange) next(ctx context.Context, message []byte) ([]byte, *identity, error) {
	if e.challenge == "" {
		return e.begin(string(message))
	}
	who := &identity{user: e.user, grant: e.stored.grant}
	if e.delegated {
		var err error
		if who, err = e.delegate(ctx); err != nil {
			return nil, nil, refuse(e.user, err.Error())
		}
	}
	signature, err := e.verify(string(message), &e.stored.ScramCredential)
	switch {
	case !e.stored.known:
		return nil, nil, refuse(e.user, "unknown user")
	case err != nil:
		return nil, nil, refuse(e.user, err.Error())
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(signature)), who, nil
}

func (e *scramExchange) begin(message string) ([]byte, *identity, error) {
	server, _ := e.mechanism.generator.NewServer(func(user string) (scram.StoredCredentials, error) { // the error is always nil
		if e.delegated = wantsDelegation(message); e.delegated {
			e.stored.Salt = e.mechanism.draw("delegation", user, metadata.ScramForm{})
			e.stored.Iterations = delegatedIterations
		} else {
			img := e.mechanism.a.opts.Image()
			e.stored = e.mechanism.find(img, user, e.mechanism.a.formOf(img, user))
		}
		factors := scram.KeyFactors{Salt: string(e.stored.Salt), Iters: int(e.stored.Iterations)}
		return scram.StoredCredentials{KeyFactors: factors, StoredKey: e.stored.StoredKey, ServerKey: e.stored.ServerKey}, nil
	})
	conversation := server.NewConversation()
	challenge, err := conversation.Step(message)
	e.user = conversation.Username()
	if err != nil {
		return nil, nil, refuse(e.user, "invalid message")
	}
	if err := checkAuthorizationID(conversation.AuthzID(), e.user); err != nil {
		return nil, nil, err
	}
	binding, rest, _ := strings.Cut(message, ",")
	id, first, _ := strings.Cut(rest, ",")
	e.header, e.first, e.challenge = binding+","+id+",", first, challenge
	return []byte(challenge), nil, nil
}

// verify checks the client's proof, and returns the server's signature. The proof covers the nonce,
// of which the server's part is new for each exchange.
func (e *scramExchange) verify(message string, c *metadata.ScramCredential) ([]byte, error) {
	i := strings.LastIndex(message, ",p=")
	if i < 0 {
		return nil, errors.New("invalid message")
	}
	signed := message[:i]
	proof, err := base64.StdEncoding.DecodeString(message[i+len(",p="):])
	binding, rest, _ := strings.Cut(signed, ",")
	nonce, _, _ := strings.Cut(rest, ",")
	want, _, _ := strings.Cut(strings.TrimPrefix(e.challenge, "r="), ",")
	if err != nil || binding != "c="+base64.StdEncoding.EncodeToString([]byte(e.header)) ||
		!strings.HasPrefix(nonce, "r=") || !strings.HasSuffix(nonce[len("r="):], want) {
		return nil, errors.New("invalid message or nonce")
	}
	text := []byte(e.first + "," + e.challenge + "," + signed)
	key := e.mechanism.sign(c.StoredKey, text)
	if len(proof) != len(key) {
		return nil, errors.New("invalid message")
	}
	subtle.XORBytes(key, key, proof)
	if !e.mechanism.proves(key, c.StoredKey) {
		return nil, errors.New("wrong password")
	}
	return e.mechanism.sign(c.ServerKey, text), nil
}

// formOf returns the iteration counts and salt lengths that a user's SCRAM challenges show.
//
// SCRAM reveals them before the client has proven anything. If all real users had 4,096 iterations
// and unknown names got 8,192, anyone could test which users exist. So an unknown user gets a
// combination (a form) that some real user has. The choice is deterministic and weighted by the
// number of users with each form, and adding a user changes it for only a few names. Both
// mechanisms are chosen together, because clients can compare them.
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

// invented returns a fake credential for an unknown user, so that a login does not reveal which
// users exist. No password matches it. Like a real one, it is the same on every call, and its salt
// changes only if the user's form (see [metadata.UserForm]) does, as with a new password. If the
// user has only the other SCRAM mechanism, the fake takes that mechanism's form.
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
		number[0] &= 3 // keep 130 of the 136 bits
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
