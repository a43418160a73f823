package acl

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// scan decides as the definition says, rule by rule.
func scan(rules []Rule, q Request) Result {
	result := Uncovered
	for _, r := range rules {
		covers := r.Name == q.Name || r.Pattern == Literal && r.Name == Any || r.Pattern == Prefixed && strings.HasPrefix(q.Name, r.Name)
		if r.Resource != q.Resource || !covers {
			continue
		}
		result = max(result, Unmatched)
		hostMatches := r.Host == q.Host || r.Host == Any || r.Host == "127.0.0.1" && q.Host == "::1"
		if r.Principal != q.Principal && r.Principal != AnyPrincipal || !hostMatches {
			continue
		}
		implied := r.Permission == Allow && (q.Operation == Describe && slices.Contains([]Operation{Read, Write, Delete, Alter}, r.Operation) ||
			q.Operation == DescribeConfigs && r.Operation == AlterConfigs)
		if r.Operation != q.Operation && r.Operation != All && !implied {
			continue
		}
		if r.Permission == Deny {
			return Denied
		}
		result = Allowed
	}
	return result
}

func randomName(rng *rand.Rand) string {
	if rng.IntN(12) == 0 {
		return Any
	}
	name := make([]byte, 1+rng.IntN(5))
	for i := range name {
		name[i] = "ab*"[rng.IntN(3)]
	}
	return string(name)
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func randomRule(rng *rand.Rand) Rule {
	return Rule{Resource: pick(rng, Topic, Group), Pattern: pick(rng, Literal, Prefixed), Name: randomName(rng),
		Principal: pick(rng, "User:a", "User:b", AnyPrincipal), Host: pick(rng, Any, Any, "127.0.0.1", "::1"),
		Operation: pick(rng, All, Read, Write, Alter, Describe, AlterConfigs), Permission: pick(rng, Allow, Allow, Allow, Deny)}
}

func randomRequest(rng *rand.Rand) Request {
	return Request{Principal: pick(rng, "User:a", "User:b", "User:c"), Host: pick(rng, "127.0.0.1", "10.0.0.2", "::1"),
		Operation: pick(rng, Read, Write, Alter, Describe, DescribeConfigs, Create), Resource: pick(rng, Topic, Group, Cluster), Name: randomName(rng)}
}

// TestDecide compares random sets, changed in many steps, with a linear scan of their rules. Older
// sets must not change.
func TestDecide(t *testing.T) {
	var results [4]int
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 1))
		type version struct {
			set   *Set
			rules []Rule
		}
		versions := []version{{}}
		for range 1 + rng.IntN(20) {
			last := versions[len(versions)-1]
			rules := slices.Clone(last.rules)
			var added, removed []Rule
			for range rng.IntN(4) {
				r := randomRule(rng)
				if len(rules) > 0 && rng.IntN(2) == 0 {
					r = pick(rng, rules...)
				}
				removed = append(removed, r)
				rules = slices.DeleteFunc(rules, func(other Rule) bool { return other == r })
			}
			for range rng.IntN(6) {
				r := randomRule(rng)
				if added = append(added, r); !slices.Contains(rules, r) {
					rules = append(rules, r)
				}
			}
			versions = append(versions, version{last.set.With(added, removed), rules})
		}
		for _, v := range versions {
			want := slices.SortedFunc(slices.Values(v.rules), Compare)
			if got := slices.Collect(v.set.Rules()); !slices.Equal(got, want) || v.set.Len() != len(want) {
				t.Fatalf("seed %d: %d rules:\n%v\nwant\n%v", seed, v.set.Len(), got, want)
			}
			for range 100 {
				q := randomRequest(rng)
				want := scan(v.rules, q)
				got, rule := v.set.Decide(q)
				if results[want]++; got != want {
					t.Fatalf("seed %d: %+v is %d, want %d with rules\n%v", seed, q, got, want, v.rules)
				}
				if got >= Denied && (!slices.Contains(v.rules, rule) || scan([]Rule{rule}, q) != got) {
					t.Fatalf("seed %d: %+v was decided by %+v, which does not decide it", seed, q, rule)
				}
			}
		}
	}
	if slices.Min(results[:]) < 1000 {
		t.Errorf("some results are rare: %v", results)
	}
}

// TestAllowsAny compares with the definition: there is a name that a rule allows and that no rule
// denies. Only names of rules, as Kafka compares them.
func TestAllowsAny(t *testing.T) {
	none := &Authorizer{}
	yes := 0
	for seed := range uint64(3000) {
		rng := rand.New(rand.NewPCG(seed, 2))
		var rules []Rule
		for range 1 + rng.IntN(5) {
			r := randomRule(rng)
			r.Resource, r.Operation = Topic, pick(rng, All, Write, Read)
			rules = append(rules, r)
		}
		q := randomRequest(rng)
		q.Resource, q.Operation = Topic, Write
		want := false
		for _, r := range rules {
			name := r.Name
			if r.Pattern == Prefixed || name == Any {
				name += "\x00" // a name that no literal has
			}
			if r.Name == Any && r.Pattern == Literal {
				name = "\x00"
			}
			want = want || r.Permission == Allow && scan([]Rule{r}, Request{q.Principal, q.Host, Write, Topic, name, q.Roles}) == Allowed && scan(rules, Request{q.Principal, q.Host, Write, Topic, name, q.Roles}) == Allowed
		}
		if got := none.AllowsAny((*Set)(nil).With(rules, nil), q); got != want {
			t.Fatalf("seed %d: %+v is %v, want %v with rules %v", seed, q, got, want, rules)
		} else if got {
			yes++
		}
	}
	if yes < 300 || yes > 2700 {
		t.Errorf("%d of 3000 requests were allowed; the test is one-sided", yes)
	}
}

// TestPrefixHiddenByLongerName is KAFKA-14265: the search must not end at a name that does not
// match.
func TestPrefixHiddenByLongerName(t *testing.T) {
	allow := func(name string) Rule { return Rule{Topic, Prefixed, name, "User:a", Any, Write, Allow} }
	s := (*Set)(nil).With([]Rule{allow("f"), allow("fooa"), allow("foobar2")}, nil)
	if got, rule := s.Decide(Request{"User:a", "10.0.0.1", Write, Topic, "foob", nil}); got != Allowed || rule.Name != "f" {
		t.Errorf("%d by %v", got, rule)
	}
}

func TestAuthorizer(t *testing.T) {
	deny := Rule{Topic, Literal, Any, AnyPrincipal, Any, All, Deny}
	s := (*Set)(nil).With([]Rule{deny}, nil)
	q := Request{"User:root", "::1", Write, Topic, "t", nil}
	a := &Authorizer{SuperUsers: map[string]bool{"User:root": true}}
	if !a.Allows(s, q) || !a.AllowsAny(s, q) || a.Operations(s, q) != 3576 {
		t.Error("a super user was refused")
	}
	q.Principal = "User:a"
	if a.Allows(s, q) || a.AllowsAny(s, q) || a.Operations(s, q) != 0 || a.Allows(nil, q) || a.AllowsAny(nil, q) {
		t.Error("another user was allowed")
	}
	a.AllowUncovered = true
	if !a.Allows(nil, q) || !a.AllowsAny(nil, q) || a.Allows(s, q) {
		t.Error("allow.everyone.if.no.acl.found applies to resources without rules only")
	}
}

func TestFilter(t *testing.T) {
	text := func(s string) *string { return &s }
	star := Rule{Topic, Literal, Any, "User:a", Any, Read, Allow}
	orders := Rule{Topic, Prefixed, "ord", "User:a", "::1", Read, Allow}
	for _, c := range []struct {
		f    Filter
		r    Rule
		want bool
	}{
		{Filter{1, 1, nil, nil, nil, 1, 1}, star, true},
		{Filter{Group, 1, nil, nil, nil, 1, 1}, star, false},
		{Filter{Topic, 2, text("orders"), nil, nil, 1, 1}, star, true},
		{Filter{Topic, 2, text("orders"), nil, nil, 1, 1}, orders, true},
		{Filter{Topic, 2, text("or"), nil, nil, 1, 1}, orders, false},
		{Filter{Topic, 1, text("orders"), nil, nil, 1, 1}, orders, false},
		{Filter{Topic, 1, text("ord"), nil, nil, 1, 1}, orders, true},
		{Filter{Topic, Literal, text("ord"), nil, nil, 1, 1}, orders, false},
		{Filter{Topic, Prefixed, text("ord"), nil, text("0:0:0:0:0:0:0:1"), 1, 1}, orders, true},
		{Filter{Topic, Prefixed, nil, text("User:b"), nil, 1, 1}, orders, false},
		{Filter{Topic, Prefixed, nil, nil, nil, Write, 1}, orders, false},
		{Filter{1, 1, nil, nil, nil, TwoPhaseCommit, 1}, orders, false},
		{Filter{Topic, Prefixed, nil, nil, nil, Read, Deny}, orders, false},
	} {
		if got := c.f.Matches(c.r); got != c.want {
			t.Errorf("%+v matches %v: %v", c.f, c.r, got)
		}
		if err := c.f.Check(); err != nil {
			t.Error(err)
		}
	}
	if (Filter{}).Check() == nil {
		t.Error("an unknown filter was accepted")
	}
}

func TestCheck(t *testing.T) {
	good := Rule{Topic, Literal, "t", "User:a", Any, Read, Allow}
	if err := good.Check(); err != nil {
		t.Error(err)
	}
	for want, spoil := range map[string]func(*Rule){
		"resource type":   func(r *Rule) { r.Resource = 1 },
		"pattern type":    func(r *Rule) { r.Pattern = 2 },
		"operation":       func(r *Rule) { r.Operation = 1 },
		"two-phase":       func(r *Rule) { r.Operation = TwoPhaseCommit },
		"permission type": func(r *Rule) { r.Permission = 1 },
		"name is empty":   func(r *Rule) { r.Name = "" },
		"kafka-cluster":   func(r *Rule) { r.Resource = Cluster },
		"no type":         func(r *Rule) { r.Principal = "alice" },
		"IP address":      func(r *Rule) { r.Host = "example.org" },
		"UTF-8":           func(r *Rule) { r.Name = "\xff" },
		"32767":           func(r *Rule) { r.Name = strings.Repeat("x", NameMax+1) },
	} {
		r := good
		spoil(&r)
		if err := r.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
	r := good
	if r.Host = "0:0:0:0:0:0:0:1"; r.Canonical().Host != "::1" || r.Canonical().Check() != nil {
		t.Errorf("host %s", r.Canonical().Host)
	}
}

// manyRules returns 10,000 rules of 100 users, literal and prefixed.
func manyRules() *Set {
	var rules []Rule
	for i := range 10_000 {
		r := Rule{Topic, Pattern(3 + i%2), fmt.Sprintf("team-%d.topic-%d", i%50, i), fmt.Sprintf("User:%d", i%100), Any, Read, Allow}
		if i%7 == 0 {
			r.Host = "10.1.2.3"
		}
		if i%11 == 0 {
			r.Principal = AnyPrincipal
		}
		rules = append(rules, r)
	}
	return (*Set)(nil).With(rules, nil)
}

func BenchmarkDecide(b *testing.B) {
	a, s := &Authorizer{SuperUsers: map[string]bool{"User:root": true}}, manyRules()
	for name, q := range map[string]Request{
		"allowed": {"User:43", "10.1.2.3", Read, Topic, "team-43.topic-4243", nil},
		"refused": {"User:43", "10.1.2.3", Write, Topic, "team-43.topic-4243", nil},
	} {
		b.Run(name, func(b *testing.B) {
			before := processorTime()
			for b.Loop() {
				a.Allows(s, q)
			}
			b.ReportMetric(float64(processorTime()-before)/float64(b.N), "cpu-ns/op") // correct on a busy machine
		})
	}
}

func processorTime() int64 {
	var used syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used)
	return used.Utime.Nano() + used.Stime.Nano()
}
