package devcluster

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/pelletier/go-toml/v2"

	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/base/units"
)

// MaxVoters is the number of nodes that are voters. Further nodes join as learners.
const MaxVoters = 5

const host, anyHost = "127.0.0.1", "0.0.0.0"

// Plan describes a cluster on this machine.
type Plan struct {
	Dir   string // parent of the directories node-1, node-2 and so on; created if necessary
	Nodes int    // at least 1
	// KafkaPort is the port of node 1; the other nodes have the following ports. 0 means the ports
	// in existing node.toml files, or free ones.
	KafkaPort   int
	ClusterPort int // the cluster port of node 1; works like KafkaPort
	HTTPPort    int // the HTTP port of node 1; works like KafkaPort
	// Schemas returns the port of a node's schema registry, 0 for a free one. If Schemas is nil,
	// the nodes have no registry.
	Schemas func(id int) int
	Set     []string // KEY=VALUE, for all nodes
	Racks   bool     // the nodes are in the racks a, b and c in turn
	// Own returns additional configuration keys for a node, which Set overrides. It may be nil; if
	// it is not, node.toml is made readable only by its owner.
	Own func(id int) map[string]string
	// Scheme is the prefix of the Kafka listeners, such as sasl+tls://.
	Scheme string
	// AllInterfaces makes the listeners for Kafka, HTTP and schemas bind all interfaces. The nodes
	// still advertise 127.0.0.1, and their cluster ports stay there.
	AllInterfaces bool
}

// Node is one node of a cluster on this machine. Its addresses are host:port.
type Node struct {
	ID      int
	Dir     string // the data directory, which also contains node.toml
	Kafka   string
	Cluster string
	HTTP    string
	Schemas string // the schema registry's URL; empty without a registry
}

// ConfigFile returns the path of node.toml.
func (n *Node) ConfigFile() string { return filepath.Join(n.Dir, "node.toml") }

// ownKeys have a different value for each node, so that they cannot be set for all.
var ownKeys = []string{"data", "kafka", "http", "node.id", "advertise", "cluster.listen", "cluster.advertise", "cluster.voters", "cluster.join"}

// Place returns the directories and addresses of the nodes, and writes nothing. Existing nodes keep
// the ports that the plan leaves at 0.
func Place(p Plan) ([]Node, error) {
	if err := p.Check(); err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(p.Dir)
	if err != nil {
		return nil, err
	}
	all := make([]Node, p.Nodes)
	for i := range all {
		n := Node{ID: i + 1, Dir: filepath.Join(dir, fmt.Sprintf("node-%d", i+1))}
		n.Kafka, n.Cluster, n.HTTP = lastAddresses(n.ConfigFile())
		for _, a := range []struct {
			addr *string
			base int
		}{{&n.Kafka, p.KafkaPort}, {&n.Cluster, p.ClusterPort}, {&n.HTTP, p.HTTPPort}} {
			if a.base != 0 {
				*a.addr = fmt.Sprintf("%s:%d", host, a.base+i)
			}
		}
		all[i] = n
	}
	return all, pickPorts(all)
}

// Lay creates the directories of the placed nodes and writes their node.toml. It keeps their data.
func Lay(p Plan) ([]Node, error) {
	all, err := Place(p)
	if err != nil {
		return nil, err
	}
	if err := p.placeSchemas(all); err != nil {
		return nil, err
	}
	for i := range all {
		if err := os.MkdirAll(all[i].Dir, 0o755); err != nil {
			return nil, err
		}
		if err := p.write(&all[i], all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// write replaces the node's node.toml.
func (p *Plan) write(n *Node, all []Node) error {
	secret := slices.ContainsFunc(p.Set, func(s string) bool {
		name, value, _ := strings.Cut(s, "=")
		return config.IsSecret(strings.TrimSpace(name), value)
	})
	set, own := slices.Clone(p.Set), map[string]string{}
	if p.Racks {
		set = append(set, fmt.Sprintf("rack=%c", 'a'+(n.ID-1)%3))
	}
	if p.Own == nil && !secret {
		return os.WriteFile(n.ConfigFile(), p.tomlOf(n, all, set), 0o644)
	}
	if p.Own != nil {
		own = p.Own(n.ID)
	}
	for _, key := range slices.Sorted(maps.Keys(own)) {
		if !slices.ContainsFunc(p.Set, func(s string) bool { name, _, _ := strings.Cut(s, "="); return strings.TrimSpace(name) == key }) {
			set = append(set, key+"="+own[key])
		}
	}
	// Remove the previous file first, because it may be readable by other users.
	if err := os.Remove(n.ConfigFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return os.WriteFile(n.ConfigFile(), p.tomlOf(n, all, set), 0o600)
}

// Check returns an error if nodes cannot be laid out in this way.
func (p *Plan) Check() error {
	if p.Nodes < 1 || p.Nodes > 99 {
		return fmt.Errorf("%d nodes: want 1 to 99", p.Nodes)
	}
	for _, port := range []int{p.KafkaPort, p.ClusterPort, p.HTTPPort} {
		if port < 0 || port+p.Nodes-1 > 65535 {
			return fmt.Errorf("port %d: want 0 for free ports, or 1 to %d for %d nodes", port, 65_536-p.Nodes, p.Nodes)
		}
	}
	for _, s := range p.Set {
		key, value, ok := strings.Cut(s, "=")
		key = strings.TrimSpace(key)
		if !ok {
			return fmt.Errorf("--set %s: want KEY=VALUE", s)
		}
		if key == "schemas" && !isOff(value) {
			return fmt.Errorf("--set %s: each node gets its own address; use --schemas-port, or schemas=none", s)
		}
		if slices.Contains(ownKeys, key) || p.Racks && strings.TrimPrefix(key, "broker.") == "rack" {
			return fmt.Errorf("--set %s: each node gets its own %s", s, key)
		}
		value, err := units.Plain(key, value)
		if err = cmp.Or(err, config.CheckBroker(key, value)); err != nil {
			return fmt.Errorf("--set %s: %w", key, err) // omit the value, which may be a password
		}
	}
	if _, err := os.Stat(filepath.Join(p.Dir, "node")); err == nil {
		return fmt.Errorf("%s is the data directory of a single node; choose another directory for the cluster", p.Dir)
	}
	if _, err := os.Stat(filepath.Join(p.Dir, fmt.Sprintf("node-%d", p.Nodes+1), "node")); err == nil {
		return fmt.Errorf("%s contains the data of more than %d nodes; start all of them, or choose another directory", p.Dir, p.Nodes)
	}
	return nil
}

// lastAddresses returns the addresses in an existing node.toml; empty if there is none.
func lastAddresses(file string) (kafka, cluster, http string) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", "", ""
	}
	values := map[string]any{}
	if toml.Unmarshal(text, &values) != nil {
		return "", "", "" // Lay replaces the file
	}
	get := func(key string) string {
		v, _ := values[key].(string)
		v = v[strings.LastIndex(v, "/")+1:] // strip the scheme
		if _, port, err := config.SplitHostPort(v); err != nil || port == 0 {
			return ""
		}
		return strings.Replace(v, anyHost+":", host+":", 1) // each start must ask for all interfaces anew
	}
	return get("kafka"), get("cluster.listen"), get("http")
}

// pickPorts sets missing addresses to free ones.
func pickPorts(all []Node) error {
	var missing []*string
	for i := range all {
		for _, addr := range []*string{&all[i].Kafka, &all[i].Cluster, &all[i].HTTP} {
			if *addr == "" {
				missing = append(missing, addr)
			}
		}
	}
	free, err := FreeAddresses(len(missing))
	if err != nil {
		return err
	}
	for i, addr := range missing {
		*addr = free[i]
	}
	return nil
}

// CheckPorts returns an error that lists the nodes that are already running and the ports that are
// in use. If `chronik dev` runs the nodes, the error names only that, because it restarts them.
func CheckPorts(all []Node) error {
	if err := checkSupervisor(filepath.Dir(all[0].Dir)); err != nil {
		return err
	}
	var errs []error
	for i := range all {
		n := &all[i]
		if pid := n.Running(); pid != 0 {
			errs = append(errs, alreadyRunning(fmt.Sprint("node ", n.ID), pid, n.Dir))
			continue
		}
		for _, a := range []struct{ addr, what, flag string }{
			{n.Kafka, "Kafka", "kafka-port"}, {n.Cluster, "cluster", "cluster-port"}, {n.HTTP, "HTTP", "http-port"},
			{n.Schemas[strings.LastIndex(n.Schemas, "/")+1:], "schema registry's", "schemas-port"},
		} {
			if a.addr == "" {
				continue
			}
			l, err := net.Listen("tcp", a.addr)
			if err != nil {
				_, port, _ := config.SplitHostPort(a.addr)
				errs = append(errs, fmt.Errorf("the %s port of node %d is taken: %w: stop the process that uses it "+
					"(or the chronik dev that restarts it), or choose other ports, for example --%s %d",
					a.what, n.ID, err, a.flag, int(port)-i+10_000))
				continue
			}
			_ = l.Close()
		}
	}
	return errors.Join(errs...)
}

// listening returns the address or the URL to listen on, for one that clients connect to.
func (p *Plan) listening(addr string) string {
	if p.AllInterfaces {
		return strings.Replace(addr, host, anyHost, 1)
	}
	return addr
}

func (p *Plan) tomlOf(n *Node, all []Node, set []string) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# Node %d of %d on this machine. This file is replaced at each start of the cluster.\n", n.ID, len(all))
	fmt.Fprintf(&b, "# To start only this node: chronik start --config %s\n\n", n.ConfigFile())
	line := func(key, value string) { fmt.Fprintf(&b, "%s = %s\n", quoted(key), quoted(value)) }
	fmt.Fprintf(&b, "%s = %d\n", quoted("node.id"), n.ID)
	line("data", n.Dir)
	line("kafka", p.Scheme+p.listening(n.Kafka))
	line("http", p.listening(n.HTTP))
	if n.Schemas != "" {
		line("schemas", p.listening(n.Schemas))
	}
	line("cluster.listen", n.Cluster)
	if len(all) > 1 {
		if n.ID <= MaxVoters {
			voters := lists.Map(all[:min(len(all), MaxVoters)], func(n Node) string { return fmt.Sprintf("%d@%s", n.ID, n.Cluster) })
			line("cluster.voters", strings.Join(voters, ","))
		} else {
			line("cluster.join", all[0].Cluster)
		}
	}
	for _, s := range set {
		key, value, _ := strings.Cut(s, "=")
		line(strings.TrimSpace(key), value)
	}
	return b.Bytes()
}

// quoted returns a TOML basic string, for values and for keys with dots.
func quoted(s string) string {
	var b strings.Builder
	b.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteByte('\\')
			b.WriteRune(r)
		case r < 0x20 || r == 0x7f:
			fmt.Fprintf(&b, "\\u%04X", r)
		default:
			b.WriteRune(r)
		}
	}
	b.WriteByte('"')
	return b.String()
}

// Free ports are below the range that kernels use for outgoing connections (from 32768 on Linux,
// from 49152 on others). Otherwise a connection could take the port of a node that is not running.
const (
	freeFrom = 10_000
	freeTo   = 32_000
	freeTry  = 1000 // maximum attempts to find free ports
)

// FreeAddresses returns n unused addresses of 127.0.0.1. Until this process ends, no call in any
// process returns them again, because a port looks free while its node starts or restarts.
func FreeAddresses(n int) ([]string, error) {
	addrs := make([]string, n)
	for i := range addrs {
		addr, err := reserve()
		if err != nil {
			return nil, err
		}
		addrs[i] = addr
	}
	return addrs, nil
}

// reserved holds a UDP socket on each port that this package has handed out, to mark the port as
// taken. Nodes use TCP, so the sockets are not in their way.
var reserved struct {
	sync.Mutex
	sockets []net.PacketConn
}

// reserve returns an address that nothing uses.
func reserve() (string, error) {
	for try := 0; ; try++ {
		addr := net.JoinHostPort(host, strconv.Itoa(freeFrom+rand.IntN(freeTo-freeFrom)))
		mark, err := net.ListenPacket("udp", addr)
		if err == nil {
			var l net.Listener
			if l, err = net.Listen("tcp", addr); err == nil {
				_ = l.Close()
				reserved.Lock()
				defer reserved.Unlock()
				reserved.sockets = append(reserved.sockets, mark)
				return addr, nil
			}
			_ = mark.Close()
		}
		if !errors.Is(err, syscall.EADDRINUSE) || try == freeTry {
			return "", fmt.Errorf("pick a free port of %s: %w", host, err)
		}
	}
}

// Claim returns a port if it is free and no other cluster has claimed it, and otherwise 0. The
// claim is the UDP port of the same number: the TCP port is free until a node has started, and
// again whenever that node is down.
func Claim(port int) (claimed int, release func()) {
	addr := fmt.Sprintf("%s:%d", host, port)
	claim, err := net.ListenPacket("udp", addr)
	if err != nil {
		return 0, func() {}
	}
	release = func() { _ = claim.Close() }
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return 0, release
	}
	_ = l.Close()
	return port, release
}

// placeSchemas sets the URLs of the nodes' schema registries.
func (p *Plan) placeSchemas(all []Node) error {
	off := slices.ContainsFunc(p.Set, func(s string) bool {
		key, value, _ := strings.Cut(s, "=")
		return strings.TrimSpace(key) == "schemas" && isOff(value)
	})
	if p.Schemas == nil || off {
		return nil
	}
	var taken []string
	for _, n := range all {
		taken = append(taken, n.Kafka, n.Cluster, n.HTTP)
	}
	free, err := FreeAddresses(len(all) + len(taken))
	if err != nil {
		return err
	}
	free = slices.DeleteFunc(free, func(addr string) bool { return slices.Contains(taken, addr) })
	scheme := "http://"
	if strings.Contains(p.Scheme, "tls") {
		scheme = "https://"
	}
	for i := range all {
		switch port := p.Schemas(all[i].ID); {
		case port < 0 || port > 65535:
			return fmt.Errorf("port %d of the schema registry: want 0 for free ports, or 1 to 65535", port)
		case port > 0:
			free[i] = fmt.Sprintf("%s:%d", host, port)
		}
		all[i].Schemas = scheme + free[i]
	}
	return nil
}

func isOff(value string) bool {
	return slices.Contains([]string{"none", "false"}, strings.TrimSpace(value))
}
