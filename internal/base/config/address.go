package config

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/lists"
)

func notEmpty(value string) error {
	if value == "" {
		return errors.New("the value is empty")
	}
	return nil
}

// SplitHostPort splits host:port. The host may be empty, a name, an IPv4 address or an IPv6 address
// in brackets. It stands in for net.SplitHostPort, because this package must not import net.
func SplitHostPort(addr string) (host string, port int32, err error) {
	i := strings.LastIndexByte(addr, ':')
	if i < 0 {
		return "", 0, fmt.Errorf("%q has no port, want host:port", addr)
	}
	host = addr[:i]
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		host = host[1 : len(host)-1]
	} else if strings.Contains(host, ":") {
		return "", 0, fmt.Errorf("%q: put the IPv6 address in brackets, as in [::1]:9092", addr)
	}
	if strings.ContainsAny(host, "/[] ") {
		return "", 0, fmt.Errorf("%q is not host:port", addr)
	}
	n, err := strconv.ParseUint(addr[i+1:], 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("%q: want a port from 0 to 65535", addr)
	}
	return host, int32(n), nil
}

func hostPortOrNone(value string) error {
	if value == "none" || value == "" {
		return nil
	}
	_, _, err := SplitHostPort(value)
	return err
}

// httpAddress defines the configuration key for the address of the HTTP server.
func httpAddress(name, def, doc string) Key {
	return Key{Name: name, Type: String, Default: def, Doc: doc, Valid: "[https://]host:port or none", set: func(c *Config, value string) error {
		addr, tls := strings.CutPrefix(value, "https://")
		if tls || hostPortOrNone(addr) != nil {
			if _, _, err := SplitHostPort(addr); err != nil {
				return err
			}
		}
		c.HTTP, c.HTTPS = addr, tls
		return nil
	}}
}

// SchemasPort is the usual port of a schema registry.
const SchemasPort = 8081

// schemasAddress defines the configuration key for the address of the schema registry.
func schemasAddress(name, doc string) Key {
	set := func(c *Config, value string) error {
		switch strings.ToLower(value) {
		case "none", "false", "":
			c.Schemas, c.SchemasTLS = "", false
			return nil
		case "on", "off", "yes", "no": // these words would otherwise be looked up as host names
			return fmt.Errorf("%q: want true, none, or an address such as 127.0.0.1:%d", value, SchemasPort)
		case "true":
			value = "127.0.0.1"
		}
		addr, tls := strings.CutPrefix(strings.TrimPrefix(value, "http://"), "https://")
		if _, err := strconv.Atoi(addr); err == nil {
			return fmt.Errorf("%s is only a port: use 127.0.0.1:%[1]s, or :%[1]s for all interfaces", addr)
		}
		if !strings.Contains(addr, ":") || strings.HasSuffix(addr, "]") {
			addr += ":" + strconv.Itoa(SchemasPort)
		}
		if _, _, err := SplitHostPort(addr); err != nil {
			return err
		}
		c.Schemas, c.SchemasTLS = addr, tls
		return nil
	}
	return Key{Name: name, Type: String, Default: "none", Doc: doc, Valid: "[https://]host[:port], true or none", set: set}
}

// connectionsPerIP defines a key whose value lists connection limits for single IP addresses.
func connectionsPerIP(name, doc string) Key {
	return Key{Name: name, Type: String, Doc: doc, Valid: "IP:number, ...", set: func(c *Config, value string) error {
		c.ConnectionsPerIP = map[netip.Addr]int{}
		for _, e := range SplitList(value) {
			i := max(strings.LastIndexByte(e, ':'), 0)
			ip, err := netip.ParseAddr(strings.Trim(e[:i], "[] "))
			if err != nil {
				return fmt.Errorf("%q is not IP:number (host names are not resolved)", e)
			}
			n, err := strconv.ParseInt(strings.TrimSpace(e[i+1:]), 10, 32)
			if err != nil || n < 0 {
				return fmt.Errorf("%q: want a limit of at least 0", e)
			}
			c.ConnectionsPerIP[ip.Unmap()] = int(n)
		}
		return nil
	}}
}

// advertise returns a key whose value lists addresses for clients. The port is optional.
func advertise(name, doc string) Key {
	return Key{Name: name, Type: List, Doc: doc, Valid: "host[:port], ...", set: func(c *Config, value string) error {
		c.Advertise = nil
		for _, e := range SplitList(value) {
			host, _, err := splitAdvertised(withID(e, 0))
			if err != nil {
				return err
			}
			if unspecified(host) {
				return fmt.Errorf("%q: want a host that clients can connect to", e)
			}
			c.Advertise = append(c.Advertise, e)
		}
		return nil
	}}
}

// idMark matches {id} and {id+N}.
var idMark = lazyRegexp(`\{id(\+\d{1,9})?\}`)

// withID replaces {id} in an address by the node's ID, and {id+N} by the ID plus N.
func withID(addr string, id int32) string {
	if !strings.Contains(addr, "{") {
		return addr
	}
	return idMark().ReplaceAllStringFunc(addr, func(mark string) string {
		n, _ := strconv.ParseInt(mark[len("{id"):len(mark)-1], 10, 64) // n is 0 for a plain {id}
		return strconv.FormatInt(int64(id)+n, 10)
	})
}

// expandAdvertised puts node.id into the advertised addresses.
func (c *Config) expandAdvertised() error {
	expand := func(key string, addr *string) error {
		*addr = withID(*addr, c.NodeID)
		if _, _, err := splitAdvertised(*addr); err != nil {
			return fmt.Errorf("%s with node.id=%d: %w", key, c.NodeID, err)
		}
		return nil
	}
	errs := []error{expand("cluster.advertise", &c.ClusterAdvertise)}
	for i := range c.Advertise {
		errs = append(errs, expand("advertise", &c.Advertise[i]))
	}
	return errors.Join(errs...)
}

func splitAdvertised(e string) (host string, port int32, err error) {
	if strings.ContainsAny(e, "{}") {
		return "", 0, fmt.Errorf("%q: want {id} or {id+NUMBER} in braces", e)
	}
	if !strings.Contains(e, ":") || strings.HasSuffix(e, "]") {
		e += ":0"
	}
	host, port, err = SplitHostPort(e)
	if _, notIP := netip.ParseAddr(host); notIP != nil && strings.Contains(host, ":") {
		return "", 0, fmt.Errorf("the host %q is neither a name nor an IPv6 address; give the port separately", host)
	}
	return host, port, err
}

// Advertised returns the address that clients of listener i connect to. The host is "" for the
// address that the client connected to, and the port is 0 for the listener's own port.
func (c *Config) Advertised(i int) (host string, port int32) {
	if len(c.Advertise) == 0 {
		return c.listenerName(i), 0
	}
	if i >= len(c.Advertise) {
		i = 0
	}
	host, port, err := splitAdvertised(c.Advertise[i])
	if err != nil {
		return "", 0
	}
	return host, port
}

// listenerName returns the host of listener i if that is a DNS name. As in Apache Kafka, the name
// is advertised, because it stays valid when its IP address changes. The exception is localhost:
// its address does not change, and some clients do not try all addresses that it resolves to.
func (c *Config) listenerName(i int) string {
	host, _, err := SplitHostPort(c.Kafka[i].Addr)
	if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil || host == "" || host == "localhost" {
		return c.kerberosHost(i, host)
	}
	return host
}

// AdvertisedKey is Kafka's key for the addresses of a broker. If it is set at run time, it
// overrides the registered address of each listener that it names.
const AdvertisedKey = "advertised.listeners"

// CheckAdvertised returns an error unless value, a value of AdvertisedKey, gives usable addresses
// for a broker's listeners. listeners holds the names of those listeners, as in [Listener].
func CheckAdvertised(value string, listeners []string) error {
	all, err := splitEndpoints(value)
	if err != nil {
		return err
	}
	names := lists.Map(listeners, KafkaListener)
	for i, e := range all {
		host, port, _ := SplitHostPort(e.addr) // checked by splitEndpoints
		switch {
		case !slices.Contains(names, e.name):
			return fmt.Errorf("the broker has no listener %s; it has %s", e.name, strings.Join(names, ", "))
		case slices.ContainsFunc(all[:i], func(other endpoint) bool { return other.name == e.name }):
			return fmt.Errorf("listener %s is named twice", e.name)
		case unspecified(host) || port == 0 || len(host) > hostMax || strings.ContainsFunc(host, notInHost):
			return fmt.Errorf("%.300q: want a host and a port that clients can connect to", e.addr)
		}
	}
	return nil
}

// hostMax is the length of the longest name in the DNS.
const hostMax = 253

func notInHost(r rune) bool {
	return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune(".-_:%", r))
}

// AdvertisedFor returns the address that a value of AdvertisedKey gives to the listener with that
// name; ok is false if there is none.
func AdvertisedFor(value, listener string) (host string, port int32, ok bool) {
	for e := range strings.SplitSeq(value, ",") {
		if name, addr, _ := strings.Cut(strings.TrimSpace(e), "://"); strings.EqualFold(name, KafkaListener(listener)) {
			host, port, err := SplitHostPort(addr)
			return host, port, err == nil
		}
	}
	return "", 0, false
}

// MeansLocalhost reports whether the listener for clients with that address stands for both
// loopback addresses: its host is localhost, or the user has named no host for it.
func (c *Config) MeansLocalhost(addr string) bool {
	host, _, _ := SplitHostPort(addr)
	unstated := func(key string) bool { return c.set[key].Place == "" || c.set[key].Place == basePlace }
	switch {
	case host == "localhost":
		return true
	case addr == c.HTTP:
		return unstated("http")
	case addr == c.Schemas:
		return strings.EqualFold(strings.TrimSpace(c.set["schemas"].Value), "true")
	}
	return addr == c.Kafka[0].Addr && unstated("kafka")
}

// Loopback reports whether only processes on this machine reach the address.
func Loopback(addr string) bool {
	host, _, err := SplitHostPort(addr)
	return err == nil && loopbackHost(host)
}

func loopbackHost(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
