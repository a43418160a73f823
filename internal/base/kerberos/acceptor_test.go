package kerberos

import (
	"bytes"
	"encoding/base64"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/types"

	"chronik/internal/base/config"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("error %v, want %q", err, want)
	}
}

func named(name string) principal {
	at := strings.LastIndexByte(name, '@')
	return principal{strings.Split(name[:at], "/"), name[at+1:]}
}

// keyOf returns a key of AES-256 that depends on the version.
func keyOf(owner string, version byte) entry {
	return entry{named(owner), uint32(version), secretKey{KeyType: 18, KeyValue: bytes.Repeat([]byte{'A' + version}, 32)}}
}

func keytabOf(all ...entry) string {
	table := keytab.New()
	for i, e := range all {
		// RC4 derives a key quickly. It is replaced.
		must(0, table.AddEntry(e.Owner.local(), e.Owner.Realm, "password", time.Unix(1, 0), uint8(e.Version), 23))
		table.Entries[i].Key = types.EncryptionKey(e.Key)
	}
	return string(must(table.Marshal()))
}

func write(dir, name, text string) string {
	file := filepath.Join(dir, name)
	return must(file, os.WriteFile(file, []byte(text), 0o600))
}

const broker = "kafka/node@A.TEST"

// site has the files of a node.
type site struct {
	config.Kerberos
	dir string
	log bytes.Buffer
}

func newSite(t testing.TB) *site {
	dir := t.TempDir()
	return &site{dir: dir, Kerberos: config.Kerberos{Rules: "DEFAULT", Profile: write(dir, "krb5.conf", ""),
		Keytab: write(dir, "keytab", keytabOf(keyOf(broker, 1), keyOf("host/node@A.TEST", 7)))}}
}

func (s *site) start() (*Acceptor, error) {
	logger := slog.New(slog.NewTextHandler(&s.log, nil))
	return NewAcceptor(s.Kerberos, must(OpenReplays(filepath.Join(s.dir, "replays"), logger)), logger)
}

// issue returns a ticket of ann, as a KDC would. change may be nil.
func issue(key entry, change func(*sealedTicket, *ticketPart)) ticket {
	ann, now := keyOf("ann@A.TEST", 9), time.Now().UTC()
	part := ticketPart{Flags: options(), Key: ann.Key, Realm: "A.TEST", Client: ann.Owner.wire(), Issued: now, End: now.Add(time.Hour)}
	sealed := sealedTicket{version, key.Owner.Realm, key.Owner.wire(), types.EncryptedData{EType: 18, KVNO: int(key.Version)}}
	if change != nil {
		change(&sealed, &part)
	}
	if sealed.Part.Cipher == nil {
		sealed.Part.Cipher = must(encrypt(part, tags.EncTicketPart, key.Key, keyusage.KDC_REP_TICKET)).Cipher
	}
	return ticket{principal{part.Client.NameString, part.Realm}, key.Owner, ann.Key, part.End, must(encode(sealed, tags.Ticket))}
}

// logIn runs a whole login. tamper may change its five messages, and may be nil.
func logIn(a *Acceptor, t ticket, tamper func(number int, message []byte) []byte) (user string, err error) {
	client, message, err := t.initiate("")
	for i, e := 0, a.Begin(); err == nil && user == ""; i++ {
		if tamper != nil {
			message = tamper(i, message)
		}
		if i%2 == 0 {
			message, user, err = e.Next(message, time.Now())
		} else {
			_, message, err = client.Challenge(message)
		}
	}
	return user, err
}

func firstToken(binding string) []byte {
	_, token, err := issue(keyOf(broker, 1), nil).initiate(binding)
	return must(token, err)
}

func TestCauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, now, key := must(newSite(t).start()), time.Now().UTC(), keyOf(broker, 1)
		stolen, renamed := issue(key, nil), issue(key, nil)
		stolen.Key, renamed.Client = key.Key, named("admin@A.TEST")
		for _, tc := range []struct {
			ticket ticket
			want   string
		}{
			{issue(key, nil), ""},
			{issue(keyOf("kafka/NODE@A.TEST", 1), nil), ""},
			{issue(key, func(s *sealedTicket, _ *ticketPart) { s.Part.KVNO = 5 }), ""},
			{issue(keyOf("kafka/other@A.TEST", 3), nil), "host name"},
			{issue(keyOf("host/node@A.TEST", 7), nil), "but the listener is " + broker},
			{issue(keyOf(broker, 2), nil), "key version 2 of " + broker + ", but the keytab has 1"},
			{issue(keyOf(broker, 2), func(s *sealedTicket, _ *ticketPart) { s.Part.KVNO = 1 }), "does not decrypt"},
			{issue(key, func(s *sealedTicket, _ *ticketPart) { s.Part.Cipher = []byte{1} }), "does not decrypt"},
			{issue(key, func(s *sealedTicket, _ *ticketPart) { s.Part.EType = 17 }), "encryption type aes128-cts-hmac-sha1-96, but the keytab has aes256"},
			{issue(key, func(s *sealedTicket, _ *ticketPart) { s.Part.EType = 23 }), "the ticket has the encryption type arcfour-hmac, which"},
			{issue(key, func(_ *sealedTicket, p *ticketPart) { p.Key.KeyType = 23 }), "the session key has the encryption type"},
			{issue(key, func(_ *sealedTicket, p *ticketPart) { p.End = now.Add(-time.Second) }), "expired"},
			{issue(key, func(_ *sealedTicket, p *ticketPart) { p.Start = now.Add(6 * time.Minute) }), "KDC's clock"},
			{issue(key, func(_ *sealedTicket, p *ticketPart) { p.Flags = options(flags.Invalid) }), "postdated"},
			{issue(key, func(_ *sealedTicket, p *ticketPart) { p.Realm = "B.TEST" }), "no rule applies"},
			{issue(key, func(_ *sealedTicket, p *ticketPart) { p.Client = named("WELLKNOWN/ANONYMOUS@").wire() }), "anonymous"},
			{stolen, "does not belong"},
			{renamed, "does not belong"},
		} {
			user, err := logIn(a, tc.ticket, nil)
			if wantError(t, err, tc.want); (user == "ann") != (tc.want == "") {
				t.Errorf("user %q in the case %q", user, tc.want)
			}
		}
		for ahead, want := range map[time.Duration]string{-301: "clock skew", -300: "", 300: "", 301: "clock skew"} {
			_, _, err := a.Begin().Next(firstToken(""), now.Add(ahead*time.Second))
			wantError(t, err, want)
		}
	})
}

func TestKeytabsOfActiveDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tc := range []struct{ stored, configured string }{
			{"svc-kafka", "svc-kafka@A.TEST"}, {"svc-kafka", ""}, {"NODE$", "node$"},
			{"kafka/second", "kafka/second"}, {"kafka/second", "*"},
			{"KAFKA/NODE", broker}, {"KAFKA/NODE", ""},
		} {
			s := newSite(t)
			s.Principal = tc.configured
			write(s.dir, "keytab", keytabOf(keyOf(tc.stored+"@A.TEST", 1)))
			a := must(s.start())
			if user, err := logIn(a, issue(keyOf(broker, 1), nil), nil); user != "ann" {
				t.Errorf("%+v: user %q, %v", tc, user, err)
			}
			_, err := logIn(a, issue(keyOf(broker, 2), nil), nil)
			wantError(t, err, "the keytab")
			if err := a.CheckHost("node"); (err != nil) != (tc.stored == "kafka/second") {
				t.Errorf("%+v: the check of the host returns %v", tc, err)
			}
		}
	})
}

func TestChangedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, held := must(newSite(t).start()), issue(keyOf(broker, 1), nil)
		try := func(number int, want string, change func([]byte) []byte) {
			t.Helper()
			time.Sleep(time.Millisecond)
			_, err := logIn(a, held, func(i int, message []byte) []byte {
				if i == number {
					return change(message)
				}
				return message
			})
			wantError(t, err, want)
		}
		for number, want := range map[int]string{0: "does not belong", 1: "mutual authentication", 3: "signature", 4: "signature"} {
			try(number, want, func(m []byte) []byte { m[len(m)-1]++; return m })
			try(number, "Kerberos", func(m []byte) []byte { return m[:16] })
			try(number, "Kerberos", func([]byte) []byte { return nil })
		}
		var earlier []byte
		keep, repeat := func(m []byte) []byte { earlier = m; return m }, func([]byte) []byte { return earlier }
		try(1, "", keep)
		try(1, "mutual authentication", repeat)
		try(3, "", keep)
		try(4, "malformed", repeat) // the acceptor's own token
		// Windows rotates the signature to the front.
		try(4, "", func(m []byte) []byte { m[7] = 12; return slices.Concat(m[:16], m[20:], m[16:20]) })
	})
}

func TestReplays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		a, token := must(s.start()), firstToken("")
		present := func(token []byte, want string) {
			t.Helper()
			_, _, err := a.Begin().Next(token, time.Now())
			wantError(t, err, want)
		}
		present(token, "")
		present(bytes.Replace(token, []byte("node"), []byte("NODE"), 1), "replay") // this name is not encrypted
		for range 5 {
			time.Sleep(time.Minute)
			present(firstToken(""), "")
			present(token, "replay")
			a = must(s.start())
			present(token, "replay")
		}
		time.Sleep(7 * time.Minute)
		present(token, "clock skew")
		present(firstToken(""), "")
		if files := must(os.ReadDir(a.replays.dir)); len(files) != 1 || len(a.replays.mu.minutes) != 1 {
			t.Errorf("%d files and %d minutes are left, want 1", len(files), len(a.replays.mu.minutes))
		}

		a.replays.dir, token = s.Keytab, firstToken("") // not a directory
		present(token, "")
		present(token, "replay")
		if !strings.Contains(s.log.String(), "cannot save") {
			t.Errorf("log: %q", &s.log)
		}
	})
}

func TestBearer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, token := must(newSite(t).start()), firstToken(bearerBinding)
		for i, token := range [][]byte{token, token, firstToken("")} {
			user, err := a.Begin().Bearer(bearerPrefix+base64.StdEncoding.EncodeToString(token), time.Now())
			if wantError(t, err, []string{"", "replay", "another protocol"}[i]); (user == "ann") != (i == 0) {
				t.Errorf("token %d: user %q", i, user)
			}
		}
	})
}

func TestKeytabIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, old, next := newSite(t), keyOf(broker, 1), keyOf(broker, 2)
		a, both := must(s.start()), keytabOf(old, next)
		for _, step := range []struct{ keytab, old, next string }{
			{keytabOf(old), "", "key version"}, {both, "", ""}, {keytabOf(next), "key version", ""}, {both[:len(both)-9], "key version", ""},
		} {
			write(s.dir, "keytab", step.keytab)
			_, err := logIn(a, issue(old, nil), nil)
			wantError(t, err, step.old)
			_, err = logIn(a, issue(next, nil), nil)
			wantError(t, err, step.next)
		}
		if log := s.log.String(); strings.Count(log, "cannot reload") != 1 || strings.Contains(log, string(old.Key.KeyValue)) {
			t.Errorf("want one warning without keys: %s", log)
		}
	})
}

func TestSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, change := range map[string]func(*site){
			"":                      func(s *site) { s.Principal, s.Service = "kafka/node", "ignored" },
			"no key of kafka/other": func(s *site) { s.Principal = "kafka/other@A.TEST" },
			"no key of events/HOST": func(s *site) { s.Principal, s.Service = "*", "events" },
			"no such file":          func(s *site) { s.Keytab += "x" },
			"is not a keytab":       func(s *site) { s.Keytab = s.Profile },
			"read krb5.conf":        func(s *site) { s.Profile += "x" },
			"is not DEFAULT":        func(s *site) { s.Rules = "RULE:x" },
			"clockskew = soon":      func(s *site) { write(s.dir, "krb5.conf", "[libdefaults]\nclockskew = soon") },
			"default realm, B.TEST": func(s *site) { write(s.dir, "krb5.conf", "[libdefaults]\ndefault_realm = B.TEST") },
		} {
			s := newSite(t)
			change(s)
			a, err := s.start()
			if err == nil {
				_, err = logIn(a, issue(keyOf(broker, 1), nil), nil)
			}
			wantError(t, err, want)
		}
	})
}

func FuzzNext(f *testing.F) {
	a := must(newSite(f).start())
	f.Add(firstToken(""))
	f.Fuzz(func(t *testing.T, token []byte) {
		if _, _, err := a.Begin().Next(token, time.Unix(0, 0)); err == nil {
			t.Error("accepted, though no authenticator has that time")
		}
	})
}
