package auth

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

// challenge returns the salt and the iterations that a client without a password gets.
func challenge(t *testing.T, a *Authenticator, user, mechanism string) (salt, iterations string) {
	t.Helper()
	s := a.NewSession()
	if err := s.Handshake(1, mechanism); err != nil {
		t.Fatal(err)
	}
	answer, _, err := s.Authenticate(t.Context(), []byte("n,,n="+user+",r=nonce"))
	if err != nil {
		t.Fatalf("%s: %v", user, err)
	}
	_, rest, _ := strings.Cut(string(answer), ",s=")
	encoded, iterations, _ := strings.Cut(rest, ",i=")
	decoded, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		t.Fatal(err)
	}
	return string(decoded), iterations
}

var (
	kafkaSalt = regexp.MustCompile(`^[0-9a-z]{21,26}$`)
	hexSalt   = regexp.MustCompile(`^[0-9a-f]{32}$`)
)

// look returns what a client can tell about a user from the challenges of both mechanisms.
func look(t *testing.T, a *Authenticator, user string) string {
	var parts, salts []string
	for _, mechanism := range []string{config.ScramSHA256, config.ScramSHA512} {
		salt, iterations := challenge(t, a, user, mechanism)
		kind := fmt.Sprint(len(salt), " bytes")
		if kafkaSalt.MatchString(salt) {
			kind = "Kafka's"
		} else if hexSalt.MatchString(salt) {
			kind = "hex"
		}
		parts, salts = append(parts, kind, iterations), append(salts, salt)
	}
	return fmt.Sprint(parts, salts[0] == salts[1])
}

// Clients cannot find out which users exist: unknown users look like known ones, in the same
// proportions, and the same on each node.
func TestUnknownUsersLookKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := users{metadata.Empty()}
		const binary, text, hex = "\x00 24 bytes of any value\xff", "1r3l7cpwzt0p5vx9kd2ummzhcq", "00112233445566778899aabbccddeeff"
		known := [][2]struct {
			salt       string
			iterations int
		}{
			{{binary, 2}, {"\x01" + binary[1:], 2}}, {{binary, 2}, {"\x01" + binary[1:], 2}}, {{binary, 2}, {"\x01" + binary[1:], 2}},
			{{text, 1}, {text[1:], 1}},
			{1: {text, 3}},
			{{text, 1}, {binary, 4}},
			{{hex, 5}, {hex, 5}},
		}
		for i, c := range known {
			u.set(fmt.Sprint("user", i), config.ScramSHA256, "p", c[0].salt, c[0].iterations)
			u.set(fmt.Sprint("user", i), config.ScramSHA512, "p", c[1].salt, c[1].iterations)
		}
		img, err := metadata.DecodeSnapshot(u.img.EncodeSnapshot())
		if err != nil {
			t.Fatal(err)
		}
		a, other := u.authenticator(), (&users{img}).authenticator()
		want, got, seen := map[string]int{}, map[string]int{}, map[string]bool{}
		const each = 100 // unknown users for each known one
		for i := range known {
			want[look(t, a, fmt.Sprint("user", i))] += each
		}
		for n := range each * len(known) {
			user := fmt.Sprint("nobody", n)
			salt, _ := challenge(t, a, user, config.ScramSHA512)
			if again, _ := challenge(t, other, user, config.ScramSHA512); again != salt || seen[salt] {
				t.Fatalf("the salt of an unknown user differs between nodes, or is that of another: %q", salt)
			}
			seen[salt] = true
			got[look(t, a, user)]++
		}
		for form, n := range got {
			if n < want[form]*7/10 || n > want[form]*13/10 {
				t.Errorf("%d unknown users look like %s, want about %d", n, form, want[form])
			}
		}
		if form := look(t, a, "alice"); want[form] == 0 {
			t.Errorf("a user of the configuration looks like %s", form)
		}

		a.opts.Secret = func() []byte { return []byte("of another cluster") }
		if salt, _ := challenge(t, a, "nobody1", config.ScramSHA512); seen[salt] {
			t.Error("the salts do not depend on the secret")
		}
		if _, _, err := a.ProvePassword(t.Context(), "alice", "secret"); err != nil {
			t.Errorf("alice of the configuration cannot log in after a change of the secret: %v", err)
		}
	})
}
