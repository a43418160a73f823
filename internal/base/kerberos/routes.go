package kerberos

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	tags "github.com/jcmturner/gokrb5/v8/iana/asnAppTag"
	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
)

const (
	kdcTimeout = 3 * time.Second
	// lookupTimeout lets a resolver wait 5 s for a dead name server on each of its search domains.
	lookupTimeout = 30 * time.Second
	// kdcHeadStart is the time after which the next KDC is asked too. A command has only a few
	// seconds for its first connection, and a login takes three requests.
	kdcHeadStart  = 500 * time.Millisecond
	replyMaxBytes = 1 << 17
)

var errUnreachable = errors.New("cannot reach a KDC")

// route is a way to reach a KDC.
type route struct{ realm, network, address string }

// transport sends one request to a KDC, and returns the reply.
type transport func(context.Context, route) ([]byte, error)

// lookups has a lookup for each host, so that the requests of a login wait for DNS only once.
type lookups struct{ byHost sync.Map }

type lookup struct {
	ips []string
	err error
}

// before returns a transport that resolves the KDC's name, and calls next with its IP addresses.
// A slow name server then does not use up kdcTimeout.
func (l *lookups) before(lookupHost func(context.Context, string) ([]string, error), next transport) transport {
	return func(ctx context.Context, to route) ([]byte, error) {
		host, port, err := net.SplitHostPort(to.address)
		if err != nil {
			return nil, err
		}
		kept, _ := l.byHost.Load(host)
		found, ok := kept.(lookup)
		if !ok {
			limited, cancel := context.WithTimeout(ctx, lookupTimeout)
			found.ips, found.err = lookupHost(limited, host)
			cancel()
			if ctx.Err() == nil { // otherwise another KDC was faster, and cut the lookup short
				l.byHost.Store(host, found)
			}
		}
		if found.err != nil {
			return nil, found.err
		}
		var routes []route
		for _, ip := range found.ips {
			routes = append(routes, route{to.realm, to.network, net.JoinHostPort(ip, port)})
		}
		o := race(ctx, routes, next)
		return o.reply, o.err
	}
}

// routes returns the KDCs of a realm, in the order in which they are asked.
func (p profile) routes(ctx context.Context, realm string) (tcp, udp []route) {
	addresses := p["realms/"+realm+"/kdc"]
	if len(addresses) == 0 && !p.disables("dns_lookup_kdc") {
		_, records, _ := net.DefaultResolver.LookupSRV(ctx, "kerberos", "tcp", realm+".") // send reports that there are none
		for _, r := range records {
			addresses = append(addresses, fmt.Sprint(r.Target, ":", r.Port))
		}
	}
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			address = net.JoinHostPort(strings.Trim(address, "[]"), "88")
		}
		tcp, udp = append(tcp, route{realm, "tcp", address}), append(udp, route{realm, "udp", address})
	}
	return tcp, udp
}

// send returns the reply of the first KDC of a realm that responds to roundTrip. The login's
// further requests go to that KDC first.
func (c *credentials) send(ctx context.Context, realm string, roundTrip transport) ([]byte, error) {
	if c.answered.realm == realm {
		if o := race(ctx, []route{c.answered}, roundTrip); o.err == nil {
			return o.reply, nil
		}
	}
	tcp, udp := c.Profile.routes(ctx, realm)
	var first error
	for _, routes := range [][]route{tcp, udp} {
		o := race(ctx, routes, roundTrip)
		if o.err == nil {
			c.answered = o.route
			return o.reply, nil
		}
		first = cmp.Or(first, o.err)
	}
	hint := "check [realms] in krb5.conf, or set KRB5_CONFIG"
	if len(tcp) == 0 && len(c.missing) > 0 {
		hint = c.missing[0] + " does not exist: set KRB5_CONFIG to the path of krb5.conf"
	}
	return nil, fmt.Errorf("%w of %s: %v; %s", errUnreachable, realm, first, hint)
}

type outcome struct {
	route
	reply []byte
	err   error
}

// race returns the first reply, or else the first error. It takes the next route when one has
// failed or has had its head start.
func race(ctx context.Context, routes []route, roundTrip transport) outcome {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	outcomes := make(chan outcome, len(routes))
	var first error
	for left := len(routes); left > 0; {
		if len(routes) > 0 {
			r := routes[0]
			routes = routes[1:]
			asking.Go(func() {
				reply, err := roundTrip(ctx, r)
				if e := new(kdcError); err == nil && decode(reply, tags.KRBError, e) == nil {
					switch e.Code {
					case errorcode.KDC_ERR_SVC_UNAVAILABLE: // it starts or stops, or has lost its database
						err = fmt.Errorf("%s reports that it is not available", r.address)
					case errorcode.KRB_ERR_RESPONSE_TOO_BIG: // RFC 4120, section 7.2.1
						err = fmt.Errorf("%s replies only over TCP", r.address)
					}
				}
				outcomes <- outcome{r, reply, err}
			})
		}
		select {
		case <-time.After(kdcHeadStart):
		case o := <-outcomes:
			if o.err == nil {
				return o
			}
			left, first = left-1, cmp.Or(first, o.err)
		}
	}
	return outcome{err: cmp.Or(first, errors.New("none is known"))}
}

// roundTrip follows RFC 4120, section 7.2. A KDC that has accepted the connection gets more time.
func (r route) roundTrip(ctx context.Context, request []byte) ([]byte, error) {
	conn, err := (&net.Dialer{Timeout: kdcTimeout}).DialContext(ctx, r.network, r.address)
	if err != nil {
		return nil, err
	}
	limit := kdcTimeout
	if r.network == "tcp" {
		limit, request = 3*kdcTimeout, append(binary.BigEndian.AppendUint32(nil, uint32(len(request))), request...)
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return nil, err
	}
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	if r.network == "udp" {
		reply := make([]byte, replyMaxBytes)
		n, err := conn.Read(reply)
		return slices.Clone(reply[:n]), err
	}
	var size uint32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil || size > replyMaxBytes {
		return nil, cmp.Or(err, errMalformed)
	}
	reply := make([]byte, size)
	_, err = io.ReadFull(conn, reply)
	return reply, err
}
