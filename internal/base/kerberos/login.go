package kerberos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jcmturner/gofork/encoding/asn1"
	"github.com/jcmturner/gokrb5/v8/gssapi"
	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/types"
	"github.com/twmb/franz-go/pkg/sasl"

	"chronik/internal/base/config"
)

// Login says where a client finds its credentials. The zero value uses the ticket cache of kinit.
type Login struct {
	Principal string // needed if the keytab has several
	Keytab    string
	Cache     string // the ticket cache, which is used if there is no keytab
	Service   string // the first part of the brokers' principals
	Profile   string // the path of krb5.conf
	// Exported is a result of [Login.Export]. If it is set, no file is read.
	Exported config.Secret
}

// credentials are the contents of a Login's files. Links store them as JSON.
type credentials struct {
	Client  principal
	Keys    entries  // from a keytab
	Tickets []ticket // from a ticket cache
	Profile profile

	dns      lookups  // of the KDCs
	answered route    // of the latest reply
	missing  []string // the files of Profile that do not exist
}

func (l Login) service() string { return cmp.Or(l.Service, defaultService) }

func (l Login) load() (c *credentials, err error) {
	c = &credentials{}
	if l.Exported != "" {
		if json.Unmarshal([]byte(l.Exported), c) != nil { // the error may quote a key
			return nil, errors.New("the Kerberos credentials are damaged")
		}
		return c, nil
	}
	if c.Profile, err = readProfile(l.Profile); err != nil {
		return nil, err
	}
	if l.Profile == "" {
		_, c.missing = machineProfiles()
	}
	if l.Keytab != "" {
		return c, l.loadKeytab(c)
	}
	name := cmp.Or(l.Cache, os.Getenv("KRB5CCNAME"), c.Profile.get("libdefaults/default_ccache_name"), "/tmp/krb5cc_%{uid}")
	name = strings.NewReplacer("%{uid}", fmt.Sprint(os.Getuid()), "%{euid}", fmt.Sprint(os.Geteuid()), "%{TEMP}", os.TempDir()).Replace(name)
	if c.Client, c.Tickets, err = readCache(name); err != nil {
		return nil, err
	}
	if l.Principal != "" && !c.Client.resembles(l.Principal) {
		return nil, fmt.Errorf("the ticket cache %s belongs to %s, not to %s: run kinit", name, c.Client, l.Principal)
	}
	c.Tickets = slices.DeleteFunc(c.Tickets, func(t ticket) bool {
		return !t.Client.equal(c.Client) || t.grantsIn() == "" && !strings.HasPrefix(t.Service.local(), l.service()+"/")
	})
	return c, nil
}

func (l Login) loadKeytab(c *credentials) error {
	all, err := readKeytab(l.Keytab)
	if err != nil {
		return err
	}
	own := all.where(func(e entry) bool { return l.Principal == "" || e.Owner.is(l.Principal) })
	if len(own) == 0 {
		own = all.where(func(e entry) bool { return e.Owner.resembles(l.Principal) })
		local, _, _ := strings.Cut(l.Principal, "@")
		for i := range own { // log in with the given spelling, which is the one in ACLs
			own[i].Owner.Parts = strings.Split(local, "/")
		}
	}
	if len(own) == 0 {
		return fmt.Errorf("the keytab %s has no key of %s, only of %s", l.Keytab, l.Principal, all.list(entry.owner))
	}
	if owners := own.list(entry.owner); owners != own[0].owner() {
		return fmt.Errorf("the keytab %s has several principals: name one of %s", l.Keytab, owners)
	}
	if c.Client, c.Keys = own[0].Owner, own.where(entry.supported); len(c.Keys) == 0 {
		return checkCipher("the keytab "+l.Keytab, own[0].Key.KeyType)
	}
	return nil
}

// Export returns the principal's keys or tickets with the settings of krb5.conf, for a login on
// another machine.
func (l Login) Export() (string, error) {
	c, err := l.load()
	if err != nil {
		return "", err
	}
	text, err := json.Marshal(c)
	return string(text), err
}

// Mechanism checks the files and returns the mechanism for a Kafka client. It reads them again for
// each new ticket, so they can be replaced.
func (l Login) Mechanism() (sasl.Mechanism, error) {
	if _, err := l.load(); err != nil {
		return nil, err
	}
	return &Mechanism{login: l}, nil
}

// ErrNoTicket begins the error of a login that has failed before the broker was asked.
var ErrNoTicket = errors.New("no Kerberos ticket")

// reuseMax limits how long a ticket is reused while the KDC responds, so that a ticket for a
// broker's former key is soon replaced.
const reuseMax = time.Minute

// Mechanism logs a client in.
type Mechanism struct {
	login Login
	kept  sync.Map // a keptTicket for each host
}

type keptTicket struct {
	ticket
	checked time.Time
}

// Name implements sasl.Mechanism.
func (*Mechanism) Name() string { return config.GSSAPI }

// Authenticate implements sasl.Mechanism.
func (m *Mechanism) Authenticate(ctx context.Context, address string) (sasl.Session, []byte, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, nil, err
	}
	return m.initiate(ctx, host, "")
}

func (m *Mechanism) initiate(ctx context.Context, host, binding string) (_ sasl.Session, _ []byte, err error) {
	defer contain(&err)
	t, err := m.ticket(ctx, host)
	if err != nil { // not wrapped: the Kafka client would take a network error for the broker's
		return nil, nil, fmt.Errorf("%w for %s/%s: %v", ErrNoTicket, m.login.service(), host, err)
	}
	return t.initiate(binding)
}

func (m *Mechanism) ticket(ctx context.Context, host string) (ticket, error) {
	value, _ := m.kept.Load(host)
	kept, _ := value.(keptTicket)
	if time.Since(kept.checked) < reuseMax && time.Until(kept.End) > reuseMax {
		return kept.ticket, nil
	}
	c, err := m.login.load()
	if err != nil {
		return ticket{}, err
	}
	t, err := c.ticketFor(ctx, m.login.service(), host)
	if errors.Is(err, errUnreachable) && kept.valid() {
		t, err = kept.ticket, nil
	}
	if err = cmp.Or(err, checkCipher("the session key", t.Key.KeyType)); err == nil {
		m.kept.Store(host, keptTicket{t, time.Now()})
	}
	return t, err
}

// present returns a request with the ticket and a new authenticator.
func (t ticket) present(sum types.Checksum, usage uint32, bits ...int) (request []byte, proof types.Authenticator, err error) {
	if proof, err = types.NewAuthenticator(t.Client.Realm, t.Client.wire()); err != nil {
		return nil, proof, err
	}
	proof.Cksum = sum
	sealed, err := encrypt(proof, tags.Authenticator, t.Key, usage)
	if err != nil {
		return nil, proof, err
	}
	field := asn1.RawValue{Class: asn1.ClassContextSpecific, IsCompound: true, Tag: 3, Bytes: t.Sealed}
	request, err = encode(apRequest{version, tags.APREQ, options(bits...), field, sealed}, tags.APREQ)
	return request, proof, err
}

// initiate returns the first token of a login with mutual authentication.
func (t ticket) initiate(binding string) (sasl.Session, []byte, error) {
	// The first field is the length of the channel bindings, which SASL leaves zero.
	sum := [checksumBytes]byte{0: 16, checksumFlags: gssapi.ContextFlagMutual | gssapi.ContextFlagSequence | gssapi.ContextFlagInteg}
	copy(sum[checksumBinding:checksumFlags], binding)
	request, proof, err := t.present(types.Checksum{CksumType: chksumtype.GSSAPI, Checksum: sum[:]}, keyusage.AP_REQ_AUTHENTICATOR, flags.APOptionMutualRequired)
	return &session{negotiation: negotiation{key: t.Key, sequence: uint32(proof.SeqNumber)}, proof: proof}, frame(requestPrefix, request), err
}

// session is the client's side of an [Exchange].
type session struct {
	negotiation
	proof   types.Authenticator
	trusted bool // the broker has shown that it has the service's key
}

func (s *session) Challenge(message []byte) (done bool, answer []byte, err error) {
	if s.trusted {
		if err := s.verify(message); err != nil {
			return false, nil, err
		}
		answer, err = s.token()
		return true, answer, err
	}
	var reply apReply
	if err := unframe(message, replyPrefix, tags.APREP, &reply); err != nil {
		return false, nil, err
	}
	var part apReplyPart
	plain, err := decrypt(reply.Part, s.key, keyusage.AP_REP_ENCPART)
	if err != nil || decode(plain, tags.EncAPRepPart, &part) != nil || part.Time.Unix() != s.proof.CTime.Unix() || part.Micros != s.proof.Cusec {
		return false, nil, errors.New("mutual authentication failed: the broker does not have the key of its Kerberos principal")
	}
	if part.Subkey.KeyType != 0 {
		s.key, s.flags = part.Subkey, acceptorSubkey
	}
	s.trusted = true
	return false, []byte{}, nil
}
