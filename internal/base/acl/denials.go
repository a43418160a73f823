package acl

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"chronik/internal/base/lists"
)

// DeniedPrincipals returns the users and roles that have a DENY, sorted.
func (s *Set) DeniedPrincipals() []string {
	var all []string
	for r := range s.Rules() {
		if r.Permission == Deny {
			all = append(all, r.Principal)
		}
	}
	return lists.Set(all)
}

// spellings finds the users that have ACLs or roles, whatever their letter case. It is filled on
// first use, because only [Authorizer.DenyAnyCase] needs it.
type spellings struct {
	once     sync.Once
	byFolded map[string][]string // each list is sorted
}

func (s *Set) indexSpellings() {
	index := map[string][]string{}
	all := slices.AppendSeq(slices.Collect(maps.Keys(s.principals)), maps.Keys(s.memberOf))
	for _, principal := range lists.Set(all) {
		if strings.HasPrefix(principal, "User:") {
			key := string(appendFolded(nil, principal))
			index[key] = append(index[key], principal)
		}
	}
	s.spellings.byFolded = index
}

// appendFolded goes through upper case, in which σ and ς, for example, are the same letter.
func appendFolded(b []byte, name string) []byte {
	for _, r := range name {
		b = utf8.AppendRune(b, unicode.ToLower(unicode.ToUpper(r)))
	}
	return b
}

// deniedSpelling returns a user who differs from the request's only in letter case, and to whom an
// own ACL or a stored role denies the request; "" if there is none.
func (s *Set) deniedSpelling(q Request) string {
	if s == nil || s.spellings == nil {
		return ""
	}
	s.spellings.once.Do(s.indexSpellings)
	own := q.Principal
	q.Roles = nil
	for _, other := range s.spellings.byFolded[string(appendFolded(make([]byte, 0, 128), own))] {
		if other == own {
			continue
		}
		q.Principal = other
		if result, _ := s.Decide(q); result == Denied {
			return other
		}
	}
	return ""
}
