package kerberos

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jcmturner/gokrb5/v8/gssapi"
	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/chksumtype"
	"github.com/jcmturner/gokrb5/v8/iana/flags"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/types"

	"chronik/internal/base/config"
)

// defaultService is the first part of the brokers' principals, unless another is configured.
const defaultService = "kafka"

// Acceptor verifies the tickets of a listener's clients.
type Acceptor struct {
	settings config.Kerberos
	rules    rules
	profile  profile
	skew     time.Duration // the tolerated difference between clocks
	replays  *Replays
	logger   *slog.Logger

	last    atomic.Pointer[entries] // the keytab when it was last readable
	failing atomic.Bool             // it is not readable now
}

// NewAcceptor checks the settings and their files. All acceptors that share replays must be created
// before the first login.
func NewAcceptor(settings config.Kerberos, replays *Replays, logger *slog.Logger) (_ *Acceptor, err error) {
	a := &Acceptor{settings: settings, replays: replays, logger: logger}
	if a.rules, err = parseRules(settings.Rules); err != nil {
		return nil, fmt.Errorf("%s: %w", config.KerberosRulesKey, err)
	}
	p, err := readProfile(settings.Profile)
	if err != nil {
		return nil, err
	}
	a.profile = p
	skew := cmp.Or(p.get("libdefaults/clockskew"), "300")
	if strings.Trim(skew, "0123456789") == "" {
		skew += "s"
	}
	if a.skew, err = time.ParseDuration(skew); err != nil || a.skew <= 0 {
		return nil, fmt.Errorf("krb5.conf: clockskew = %s: want a positive number of seconds", skew)
	}
	replays.skew = max(replays.skew, a.skew)
	all, err := readKeytab(settings.Keytab)
	if err != nil {
		return nil, err
	}
	a.last.Store(&all)
	if _, err := a.own(all); err != nil {
		return nil, err
	}
	return a, nil
}

// keytab reads the file for each login. That costs less than the login's cryptography, and a new
// key works as soon as it is there.
func (a *Acceptor) keytab() entries {
	all, err := readKeytab(a.settings.Keytab)
	if !a.failing.Swap(err != nil) && err != nil {
		a.logger.Warn("cannot reload the keytab; its previous keys stay in use", "error", err)
	}
	if err != nil {
		return *a.last.Load()
	}
	a.last.Store(&all)
	return all
}

// own returns the listener's keys. A machine's keytab may also have those of other services.
func (a *Acceptor) own(all entries) (entries, error) {
	name := a.settings.Principal
	own := all.where(func(e entry) bool { return e.Owner.resembles(name) })
	if name == "" || name == config.AnyValue {
		service := cmp.Or(a.settings.Service, defaultService) + "/"
		name = service + "HOST"
		own = all.where(func(e entry) bool { return strings.HasPrefix(strings.ToLower(e.owner()), strings.ToLower(service)) })
		if all.ofOneAccount() {
			own = all
		}
	}
	if len(own) == 0 {
		return nil, fmt.Errorf("the keytab %s has no key of %s, only of %s: check the service and host name, or %s",
			a.settings.Keytab, name, all.list(entry.owner), config.KerberosPrincipalKey)
	}
	if !slices.ContainsFunc(own, entry.supported) {
		return nil, checkCipher("the keytab "+a.settings.Keytab, own[0].Key.KeyType)
	}
	return own, nil
}

// CheckHost returns an error if the listener has no key for a host name, as with the keytab of
// another node.
func (a *Acceptor) CheckHost(host string) error {
	own, err := a.own(*a.last.Load())
	fits := func(e entry) bool { return len(e.Owner.Parts) == 2 && strings.EqualFold(e.Owner.Parts[1], host) }
	if err != nil || own.ofOneAccount() || slices.ContainsFunc(own, fits) {
		return err
	}
	return fmt.Errorf("the listener advertises %s, but has keys only for %s", host, own.list(entry.owner))
}

// open decrypts a ticket, and returns it with the realm of the key that fits.
//
// The service name in the ticket does not select the key. In Active Directory, all service names
// (SPNs) of an account have its key, which a keytab may list under any of them. Nor would a check
// protect anything: the name is not encrypted, so a client can change it.
func (a *Acceptor) open(encoded []byte) (part ticketPart, realm string, err error) {
	var t sealedTicket
	if err := decode(encoded, tags.Ticket, &t); err != nil {
		return part, "", err
	}
	own, err := a.own(a.keytab())
	if err = cmp.Or(err, checkCipher("the ticket", t.Part.EType)); err != nil {
		return part, "", err
	}
	for _, key := range own {
		if plain, ok := (entries{key}).decrypt(t.Part, keyusage.KDC_REP_TICKET); ok {
			err = decode(plain, tags.EncTicketPart, &part)
			return part, key.Owner.Realm, err
		}
	}
	service := principal{t.Service.NameString, t.Realm}.String()
	if own.ofOneAccount() {
		service = own[0].owner()
	}
	named := own.where(func(e entry) bool { return e.Owner.resembles(service) })
	switch current := named.where(func(e entry) bool { return e.Version == uint32(t.Part.KVNO) }); {
	case len(named) == 0:
		err = fmt.Errorf("the ticket is for %.300q, but the listener is %s: clients must use that service and host name; "+
			"if both names belong to one account, export the keytab again", service, own.list(entry.owner))
	case len(current) == 0:
		err = fmt.Errorf("the ticket has key version %d of %s, but the keytab has %s: update the keytab if it is older, or else run kinit on the client",
			t.Part.KVNO, service, named.list(entry.version))
	case !slices.ContainsFunc(current, func(e entry) bool { return e.Key.KeyType == t.Part.EType }):
		err = fmt.Errorf("the ticket has the encryption type %s, but the keytab has %s: export all keys of %s",
			cipherName(t.Part.EType), current.list(entry.cipher), service)
	default:
		err = fmt.Errorf("key version %d of %s does not decrypt the ticket: export the keytab again from the client's KDC", t.Part.KVNO, service)
	}
	return part, "", err
}

// checkTimes compares a ticket, the time of its authenticator and the node's clock.
func (a *Acceptor) checkTimes(t *ticketPart, made, now time.Time) error {
	switch start := cmp.Or(t.Start, t.Issued); {
	case now.Sub(made).Abs() > a.skew:
		return fmt.Errorf("clock skew: the client's clock shows %s and the node's %s, more than %v apart: synchronize them", timeText(made), timeText(now), a.skew)
	case made.After(t.End): // by the client's clock, because that decides when it gets a new ticket
		return fmt.Errorf("the ticket expired at %s: run kinit on the client", timeText(t.End))
	case start.Sub(now) > a.skew:
		return fmt.Errorf("the ticket is not valid before %s: check the KDC's clock", timeText(start))
	case t.Flags.At(flags.Invalid) != 0:
		return errors.New("the ticket is postdated, and not validated: run kinit -v on the client")
	}
	return nil
}

// Exchange is the login of one client.
type Exchange struct {
	// Principal is the client's, once its ticket is decrypted. It is for the log of a failure.
	Principal string

	acceptor    *Acceptor
	user        string
	negotiation *negotiation // nil until the ticket is accepted
	offered     bool         // the acceptor has sent its token of the negotiation
}

// Begin starts a login.
func (a *Acceptor) Begin() *Exchange { return &Exchange{acceptor: a} }

// Next takes a message of the client. It returns an answer, or at the end the user or an error.
func (e *Exchange) Next(message []byte, now time.Time) (answer []byte, user string, err error) {
	if e.offered {
		if err := e.negotiation.verify(message); err != nil {
			return nil, "", err
		}
		return nil, e.user, nil
	}
	if e.negotiation == nil {
		// The client acknowledges a reply with an empty message.
		if reply, err := e.accept(message, "", now); reply != nil || err != nil {
			return reply, "", err
		}
	}
	e.offered = true
	answer, err = e.negotiation.token()
	return answer, "", err
}

// accept verifies the first token (RFC 4120, section 3.2.3). It returns a reply if the client asks
// for mutual authentication. An empty binding accepts any channel bindings.
func (e *Exchange) accept(token []byte, binding string, now time.Time) (reply []byte, err error) {
	a := e.acceptor
	var request apRequest
	if err := unframe(token, requestPrefix, tags.APREQ, &request); err != nil {
		return nil, err
	}
	t, realm, err := a.open(request.Ticket.Bytes)
	if err != nil {
		return nil, err
	}
	client := principal{t.Client.NameString, t.Realm}
	e.Principal = client.String()
	if err := cmp.Or(checkCipher("the session key", t.Key.KeyType), t.checkRestrictions(), t.checkPath(realm, a.profile)); err != nil {
		return nil, err
	}
	var proof types.Authenticator
	plain, err := decrypt(request.Authenticator, t.Key, keyusage.AP_REQ_AUTHENTICATOR)
	switch {
	case err != nil || decode(plain, tags.Authenticator, &proof) != nil || !client.equal(principal{proof.CName.NameString, proof.CRealm}):
		return nil, errors.New("the authenticator does not belong to the ticket")
	case proof.Cksum.CksumType != chksumtype.GSSAPI || len(proof.Cksum.Checksum) < checksumBytes:
		return nil, errors.New("the authenticator was not made for GSSAPI")
	case !strings.HasPrefix(string(proof.Cksum.Checksum[checksumBinding:]), binding):
		return nil, errors.New("the authenticator was made for another protocol")
	case client.is("WELLKNOWN/ANONYMOUS"): // RFC 8062
		return nil, errors.New("the ticket is anonymous: run kinit with a principal")
	}
	n := &negotiation{key: t.Key, flags: byAcceptor, sequence: uint32(proof.SeqNumber)}
	if proof.SubKey.KeyType != 0 {
		n.key = secretKey(proof.SubKey)
	}
	if err := cmp.Or(checkCipher("the client's subkey", n.key.KeyType), a.checkTimes(&t, proof.CTime, now)); err != nil {
		return nil, err
	}
	if e.user, err = a.rules.user(client, cmp.Or(a.profile.get("libdefaults/default_realm"), realm)); err != nil {
		return nil, fmt.Errorf("%s: %w", config.KerberosRulesKey, err)
	}
	if err := a.replays.add(plain, proof.CTime, now); err != nil {
		return nil, err
	}
	e.negotiation = n
	if proof.Cksum.Checksum[checksumFlags]&gssapi.ContextFlagMutual == 0 {
		return nil, nil
	}
	part, err := encrypt(apReplyPart{Time: proof.CTime, Micros: proof.Cusec, Sequence: int64(n.sequence)}, tags.EncAPRepPart, t.Key, keyusage.AP_REP_ENCPART)
	if err != nil {
		return nil, err
	}
	if reply, err = encode(apReply{version, tags.APREP, part}, tags.APREP); err != nil {
		return nil, err
	}
	return frame(replyPrefix, reply), nil
}
