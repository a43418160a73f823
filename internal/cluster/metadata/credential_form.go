package metadata

import (
	"bytes"
	"cmp"
	"iter"
	"strings"
)

// ScramForm describes what a client can see of a credential before it has authenticated: the
// iterations, and the length and alphabet of the salt. These reveal which tool created the
// credential. The zero form means no credential.
type ScramForm struct {
	Iterations int32
	SaltBytes  int    // 0 for a salt of Kafka's tools: a random number of 130 bits, in base 36
	Alphabet   string // the characters of a salt that is text; empty if it has any bytes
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
func (img *Image) UserForms() iter.Seq2[UserForm, int] { return img.userForms.all() }

// countUserForm adds change to the number of users who have the same form as this user.
func (img *Image) countUserForm(user string, change int) {
	f := img.UserForm(user)
	if f == (UserForm{}) {
		return
	}
	if n, _ := img.userForms.get(f); n+change > 0 {
		img.userForms = img.userForms.with(f, n+change)
	} else {
		img.userForms = img.userForms.without(f)
	}
}
