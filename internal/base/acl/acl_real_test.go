//go:build integration

package acl

import (
	"testing"
)

func TestDecideDoesNotAllocate(t *testing.T) {
	a, s := &Authorizer{SuperUsers: map[string]bool{"User:root": true}}, manyRules()
	q := Request{"User:43", "10.1.2.3", Read, Topic, "team-43.topic-4243"}
	if !a.Allows(s, q) {
		t.Fatal("the request was refused")
	}
	if n := testing.AllocsPerRun(100, func() { a.Allows(s, q) }); n > 0 {
		t.Errorf("%v allocations per decision", n)
	}
}
