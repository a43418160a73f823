package acl

import (
	"strings"
	"testing"
)

func TestDenyAnyCase(t *testing.T) {
	rule := func(p Permission, principal string, o Operation) Rule {
		return Rule{Resource: Topic, Pattern: Literal, Name: "payroll", Host: Any, Principal: principal, Operation: o, Permission: p}
	}
	s := new(Set).With([]Rule{rule(Allow, AnyPrincipal, Read), rule(Allow, "User:ann", Write), rule(Deny, "Role:interns", Read)}, nil)
	a := &Authorizer{DenyAnyCase: true}
	check := func(user string, o Operation, want string) {
		t.Helper()
		allowed, reason, _ := a.Why(s, rule(Allow, Principal(user), o))
		if !strings.HasPrefix(reason, want) || allowed != (want == "ALLOW") {
			t.Errorf("%s %v: %t, because %s; want %s", user, o, allowed, reason, want)
		}
	}
	check("ANN", Write, "no ACL allows it")
	check("JÖRG", Read, "ALLOW")
	s = s.With([]Rule{rule(Deny, "User:Jörg", Read)}, nil)
	check("JÖRG", Read, "DENY User:Jörg")
	check("jörg", Read, "DENY User:Jörg")
	check("JÖRG", Describe, "ALLOW")
	s = s.WithMembers([]Member{{"interns", "User:ian"}}, nil)
	check("Ian", Read, "DENY Role:interns READ on topic payroll, and User:ian is a member")
	a = &Authorizer{}
	check("Ian", Read, "ALLOW")
}
