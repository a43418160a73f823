package console

import (
	"slices"
	"testing"
)

func TestListsInFields(t *testing.T) {
	for text, want := range map[string][]string{
		"":                       nil,
		" , ,":                   nil,
		"a, b":                   {"a", "b"},
		"a b ,\u00a0c*\u200b,":   {"a b", "c*"},
		`x, "a,b" , " c""d ",e`:  {"x", "a,b", ` c"d `, "e"},
		`say "hi", "unfinished`:  {`say "hi"`, `"unfinished`},
		"CN=alice,OU=shop":       {"CN=alice,OU=shop"},
		`"CN=a,OU=b", "CN=c,O="`: {"CN=a,OU=b", "CN=c,O="},
		`CN=a,O="b, c"`:          {`CN=a,O="b, c"`},
		"User: alice, Role: ops": {"User:alice", "Role:ops"},
		`"User: alice"`:          {"User: alice"},
	} {
		if got := userNames(text); !slices.Equal(got, want) {
			t.Errorf("%q has the users %q, want %q", text, got, want)
		}
	}
	for _, name := range []string{"a", "a ", "a,b", `"a"`, `"`, `"a`, "a=b, c", "User: a", markup} {
		if got := userNames(fieldText(name)); !slices.Equal(got, []string{name}) {
			t.Errorf("a link to %q names %q", name, got)
		}
	}
	if got := words("a;b,\tc\ufeff d"); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
		t.Errorf("words: %q", got)
	}
}
