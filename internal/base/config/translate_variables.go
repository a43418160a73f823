package config

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/lists"
)

// Kafka's container images add settings of their own, through start scripts and default files. The
// methods in this file add the same settings, but only to a configuration that comes from KAFKA_*
// variables.

// imply sets the key name to value, if name is not given and the key from was set by a variable.
func (t *translator) imply(name, value, from string) {
	if _, ok := t.given[name]; !ok && t.given[from].ofVariable() {
		t.given[name] = Setting{Value: value, Place: t.place(from) + " (" + from + ")"}
	}
}

// impliedListeners derives the listeners from the advertised ports if no listeners are given. It
// treats a listener named CONTROLLER as the controller listener.
func (t *translator) impliedListeners() {
	const from = "advertised.listeners"
	advertised, _ := splitEndpoints(t.value(from)) // the key's own check reports errors
	all := lists.Map(advertised, func(e endpoint) string { return e.name + "://0.0.0.0" + e.addr[strings.LastIndexByte(e.addr, ':'):] })
	// Bitnami's image listens on the default port, whichever port is advertised.
	byDefault := strings.HasPrefix(t.place(from), bitnamiPrefix) && len(all) == 1 && advertised[0].name == "PLAINTEXT" &&
		!strings.Contains(strings.ToUpper(t.value("listener.security.protocol.map")), "PLAINTEXT:S")
	if len(all) > 0 && !byDefault {
		t.imply("listeners", strings.Join(all, ","), from)
	}
	if strings.Contains(strings.ToUpper(t.value("listeners")), "CONTROLLER://") {
		t.imply("controller.listener.names", "CONTROLLER", "listeners")
	}
}

// impliedClientAuth requires client certificates where Bitnami's image does by default.
func (t *translator) impliedClientAuth() {
	const name = "ssl.client.auth"
	_, given := t.own[name]
	if !given && strings.HasPrefix(t.own["kafka"].Place, bitnamiPrefix) &&
		slices.ContainsFunc(t.clients, func(e endpoint) bool { return t.protocols[e.name] == "SSL" }) {
		t.derive(name, "required", "listeners")
	}
}

// withHosts fills in empty hosts, which Kafka would replace by the machine's name. It returns nil
// if no endpoint has a host and each uses its listener's port: clients then get the address that
// they dialled.
func (t *translator) withHosts(endpoints []endpoint) []endpoint {
	same := 0
	for i, e := range endpoints {
		host, port, _ := SplitHostPort(e.addr) // checked by splitEndpoints
		if !unspecified(host) {
			continue
		}
		if _, listens, _ := SplitHostPort(t.clients[i].addr); listens == port {
			same++
		}
		// Prefer the voter's address: a service name survives the replacement of its container, but
		// the host name does not.
		host, _, _ = SplitHostPort(t.ownVoter())
		if host == "" || host == "localhost" || strings.HasPrefix(host, "127.") || strings.Contains(host, ":") {
			host = t.host.Name()
		}
		endpoints[i].addr = host + ":" + strconv.Itoa(int(port))
	}
	if same == len(endpoints) {
		return nil
	}
	return endpoints
}

func (t *translator) nodeID() string {
	return cmp.Or(strings.TrimSpace(t.own["node.id"].Value), brokerIndex["node.id"].Default)
}

// ownVoter returns this node's address in Kafka's list of voters, or "".
func (t *translator) ownVoter() string {
	for _, voter := range SplitList(t.value(quorumVoters)) {
		if addr, ok := strings.CutPrefix(voter, t.nodeID()+"@"); ok {
			return addr
		}
	}
	return ""
}

// protectedSoleVoter reports whether variables describe a single node with any kind of security,
// but without cluster.tls. An open cluster port would bypass that security.
func (t *translator) protectedSoleVoter() bool {
	if !t.given[quorumVoters].ofVariable() || len(SplitList(t.value(quorumVoters))) != 1 || t.ownVoter() == "" || t.value("cluster.tls") != "" {
		return false
	}
	protected := func(protocol string) bool { return protocol != "" && !strings.EqualFold(protocol, "PLAINTEXT") }
	listeners, _ := parseListeners(t.own["kafka"].Value) // the key's own check reports errors
	return slices.ContainsFunc(listeners, func(l Listener) bool { return l.TLS || l.SASL }) ||
		t.others != nil && protected(t.protocols[t.others.name]) || protected(t.value("security.inter.broker.protocol")) ||
		t.value("authorizer.class.name") != "" || strings.EqualFold(t.value("acl"), "true")
}

// soleBroker reports whether the node seems to be the only broker. The key from, which names a
// ZooKeeper or a controller, must have been set by a variable, and the node ID and all replica
// counts must be at most 1.
func (t *translator) soleBroker(from string) bool {
	aboveOne := func(value string) bool { n, _ := strconv.Atoi(value); return n > 1 }
	for name := range t.given {
		counts := strings.HasSuffix(name, ".replication.factor") || strings.HasSuffix(name, ".min.isr") || name == "min.insync.replicas"
		if counts && aboveOne(t.value(name)) {
			return false
		}
	}
	return t.given[from].ofVariable() && !aboveOne(t.nodeID())
}

// The keys that Kafka used for addresses before version 3. Only environment variables can set them
// here.
const (
	oldHost           = "host.name"
	oldPort           = "port"
	oldAdvertisedHost = "advertised.host.name"
	oldAdvertisedPort = "advertised.port"
)

func isOldAddress(name string) bool {
	return name == oldHost || name == oldPort || name == oldAdvertisedHost || name == oldAdvertisedPort
}

// oldAddress returns the address that a pair of legacy keys gives. from is the first of the two
// keys that is set. It is "" if neither is set, or if one of the keys in stronger overrides them.
func (t *translator) oldAddress(hostKey, portKey string, stronger ...string) (host, port, from string) {
	by := slices.IndexFunc(stronger, func(key string) bool { return t.value(key) != "" })
	for _, key := range []string{hostKey, portKey} {
		if t.value(key) != "" && by >= 0 {
			t.overridden(key, stronger[by])
		} else if t.value(key) != "" {
			from = cmp.Or(from, key)
		}
	}
	return strings.Trim(t.value(hostKey), "[]"), t.value(portKey), from
}

// oldListener derives the listener from the legacy keys host.name and port.
func (t *translator) oldListener() {
	if host, port, from := t.oldAddress(oldHost, oldPort, "kafka", "advertised.listeners", "listeners"); from != "" {
		delete(t.own, "kafka") // drop the listener that was derived as Kafka's default
		t.derive("kafka", net.JoinHostPort(host, cmp.Or(port, "9092")), from)
	}
}

// oldAdvertised derives the advertised address of all listeners from the legacy keys
// advertised.host.name and advertised.port.
func (t *translator) oldAdvertised() {
	host, port, from := t.oldAddress(oldAdvertisedHost, oldAdvertisedPort, "advertise", "advertised.listeners")
	if from == "" {
		return
	}
	if host = cmp.Or(host, t.value(oldHost)); unspecified(host) {
		if from == oldAdvertisedHost {
			t.note(from, "clients cannot connect to "+host)
		}
		if host = t.host.Name(); port == "" {
			return
		}
	}
	if port != "" && len(SplitList(t.own["kafka"].Value)) > 1 {
		t.note(oldAdvertisedPort, "there are several listeners: use advertised.listeners")
		port = ""
	}
	t.derive("advertise", strings.TrimSuffix(net.JoinHostPort(host, port), ":"), from)
}

// unlistened warns about advertised addresses that are ignored because no listener has their name.
func (t *translator) unlistened(advertised []endpoint) {
	var names []string
	for _, e := range advertised {
		if !slices.ContainsFunc(t.clients, func(l endpoint) bool { return l.name == e.name }) && (t.others == nil || t.others.name != e.name) {
			names = append(names, e.name)
		}
	}
	if len(names) > 0 {
		t.note("advertised.listeners", "only for "+strings.Join(names, " and ")+": there is no such listener")
	}
}

// outranked reports a variable as ignored if a key with higher precedence is given too, such as
// log.dirs for log.dir.
func (t *translator) outranked() {
	for _, name := range slices.Sorted(maps.Keys(t.given)) {
		var stronger []string
		if name == "log.dir" {
			stronger = []string{"log.dirs"}
		} else if k := brokerIndex[name]; k != nil {
			stronger = k.Before
		}
		for _, by := range stronger {
			if !slices.ContainsFunc(t.ignored, func(i Ignored) bool { return i.Place == t.place(name) }) {
				t.overridden(name, by)
			}
		}
	}
}
