package kerberos

import (
	"encoding/binary"
	"os"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
)

// offline is a krb5.conf with which no KDC is asked.
const offline = "[libdefaults]\ndns_lookup_kdc = false\n"

func cacheOf(t ticket) string {
	number := func(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }
	counted := func(b []byte) []byte { return append(number(len(b)), b...) }
	name := func(p principal) []byte {
		b := slices.Concat(number(1), number(len(p.Parts)), counted([]byte(p.Realm)))
		for _, part := range p.Parts {
			b = append(b, counted([]byte(part))...)
		}
		return b
	}
	return string(slices.Concat([]byte{5, 4, 0, 0}, name(t.Client), name(t.Client), name(t.Service), []byte{0, 18}, counted(t.Key.KeyValue),
		make([]byte, 8), number(int(t.End.Unix())), make([]byte, 17), counted(t.Sealed), number(0)))
}

func TestTicketCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, whole := t.TempDir(), cacheOf(issue(keyOf(broker, 1), nil))
		granting := cacheOf(issue(keyOf("krbtgt/A.TEST@A.TEST", 1), nil))
		l := Login{Cache: "FILE:" + write(dir, "cache", whole), Profile: write(dir, "krb5.conf", offline)}
		m := must(l.Mechanism())
		try := func(address, want string) {
			t.Helper()
			_, _, err := m.Authenticate(t.Context(), address)
			wantError(t, err, want)
		}
		try("node:1", "")
		try("other:1", "no ticket-granting ticket")
		write(dir, "cache", granting)
		time.Sleep(30 * time.Minute)
		try("other:1", "cannot reach a KDC of A.TEST")
		try("node:1", "") // the ticket outlasts the KDC's failure
		time.Sleep(time.Hour)
		try("node:1", "the ticket of ann@A.TEST expired")
		for size := range len(whole) {
			write(dir, "cache", whole[:size])
			try("node:1", "run kinit")
		}
		write(dir, "cache", cacheOf(issue(keyOf(broker, 1), nil)))
		try("node:1", "")

		l.Principal = "bob"
		_, err := l.Mechanism()
		wantError(t, err, "belongs to ann@A.TEST")
		l.Cache = "KEYRING:persistent:1"
		_, err = l.Mechanism()
		wantError(t, err, "is not a file")
	})
}

func TestExportHasOnlyThePrincipalsKeys(t *testing.T) {
	s := newSite(t)
	l := Login{Keytab: s.Keytab, Profile: s.Profile}
	_, err := l.Export()
	wantError(t, err, "several principals")
	l.Principal = broker
	c := must(Login{Exported: config.Secret(must(l.Export())), Keytab: "missing", Profile: "missing"}.load())
	if !reflect.DeepEqual(c.Keys, entries{keyOf(broker, 1)}) {
		t.Errorf("exported %v", c.Keys)
	}
}

func TestClientKeytabWithCapitals(t *testing.T) {
	s := newSite(t)
	write(s.dir, "keytab", keytabOf(keyOf("ANN@A.TEST", 1), keyOf("BOB@A.TEST", 2), keyOf("bob@A.TEST", 3)))
	for name, version := range map[string]byte{"ann@A.TEST": 1, "bob@A.TEST": 3} {
		c := must(Login{Keytab: s.Keytab, Profile: s.Profile, Principal: name}.load())
		if c.Client.String() != name || !reflect.DeepEqual(c.Keys, entries{keyOf(name, version)}) {
			t.Errorf("%s logs in as %s with %v", name, c.Client, c.Keys)
		}
	}
}

func TestMissingProfileIsNamed(t *testing.T) {
	s := newSite(t)
	present, missing := write(s.dir, "krb5.conf", offline), s.Profile+".typo"
	t.Setenv("KRB5_CONFIG", missing+string(os.PathListSeparator)+present)
	for profile, want := range map[string]string{"": missing + " does not exist", present: "check [realms]"} {
		_, _, err := must(Login{Keytab: s.Keytab, Principal: broker, Profile: profile}.Mechanism()).Authenticate(t.Context(), "node:1")
		wantError(t, err, want)
	}
}

func TestNextRealm(t *testing.T) {
	p := profile{"capaths/A/D": {"B", "C"}, "capaths/A/B": {"."}, "capaths/A/E": {"A"}}
	for _, tc := range []struct{ current, goal, want string }{
		{"A", "D", "B"}, {"B", "D", "C"}, {"C", "D", "D"}, {"X", "D", "D"}, {"A", "B", "B"}, {"A", "E", "E"}, {"A", "X", "X"},
	} {
		if got := p.nextRealm("A", tc.current, tc.goal); got != tc.want {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}

func TestProfile(t *testing.T) {
	dir, more := t.TempDir(), t.TempDir()
	write(more, "realm", "[realms]\nA.TEST =\n{\nauth_to_local_names = {\nkdc = user\n}\nkdc=one # first\nkdc = [::1]:88\n}\nB.TEST = {\nkdc = two\n}")
	write(more, "realm.old", "[realms]\nA.TEST = {\nkdc = old\n}")
	p := must(readProfile(write(dir, "krb5.conf", "\ufeffincludedir "+more+"\r\n[libdefaults]\r\n; default_realm = X\r\n\tdefault_realm = \"A.TEST\"\r\n"+
		"[domain_realm]\n.b.test = B.TEST\nown.b.test = A.TEST")))
	got := append(p["realms/A.TEST/kdc"], p.get("realms/B.TEST/kdc"), p.get("libdefaults/default_realm"), p.realmOf("x.y.b.test"), p.realmOf("own.b.test"), p.realmOf("ab.test"))
	if want := []string{"one", "[::1]:88", "two", "A.TEST", "B.TEST", "A.TEST", ""}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	_, err := readProfile(write(more, "cycle", "includedir "+more))
	wantError(t, err, "includes itself")
}
