package api

import (
	"cmp"
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
)

// PageKey is the place of a row in a list of groups or transactions. A list is sorted by rank, the
// highest first, and then by name.
type PageKey struct {
	Rank int64
	Name string // any bytes
}

// Compare returns a negative number if k is before other in a list, and 0 if they are equal.
func (k PageKey) Compare(other PageKey) int {
	if k.Rank != other.Rank {
		return cmp.Compare(other.Rank, k.Rank)
	}
	return strings.Compare(k.Name, other.Name)
}

// String returns the key as the field next of a page.
func (k PageKey) String() string {
	return strconv.FormatInt(k.Rank, 10) + "." + base64.RawURLEncoding.EncodeToString([]byte(k.Name))
}

// ParsePageKey parses the result of [PageKey.String].
func ParsePageKey(text string) (PageKey, error) {
	digits, encoded, found := strings.Cut(text, ".")
	rank, rankErr := strconv.ParseInt(digits, 10, 64)
	name, nameErr := base64.RawURLEncoding.DecodeString(encoded)
	if !found || rankErr != nil || nameErr != nil {
		return PageKey{}, errors.New("want the field next of the previous page")
	}
	return PageKey{rank, string(name)}, nil
}

// exactName returns the bytes of a name that a body has as text and, unless it is UTF-8, in base64.
func exactName(text, encoded string) string {
	if name, err := base64.StdEncoding.DecodeString(encoded); err == nil && encoded != "" {
		return string(name)
	}
	return text
}

// ExactName returns the group's ID, also if it is not UTF-8.
func (r GroupRow) ExactName() string { return exactName(r.Group, r.GroupBase64) }

// ExactName returns the transactional ID, also if it is not UTF-8.
func (r TransactionRow) ExactName() string { return exactName(r.ID, r.IDBase64) }
