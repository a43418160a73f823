package cert

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/certs"
	"chronik/internal/base/lists"
	"chronik/internal/base/units"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
)

// certFlags are the flags of the commands that issue certificates.
type certFlags struct {
	dir   string
	days  int
	renew bool
	hosts []string
	name  string
}

// Command returns `chronik cert`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cert",
		Short: "Create and show certificates",
		Long: `Cert is a small certificate authority (CA) for the nodes and clients of a
cluster. All keys are ECDSA keys on P-256 and readable only by their owner.
Existing files are replaced only with --renew.

The directory holds the CA (ca.crt, ca.key) and a subdirectory to copy to each
node and client. Anyone with ca.key can impersonate a node, so keep it off the
nodes.`,
		Example: `  chronik cert cluster --nodes 3 --host 10.0.0.1,10.0.0.2,10.0.0.3
  chronik cert client alice
  chronik cert show chronik-certs/node-1/node.crt`,
	}
	cmd.AddCommand(newCluster(), newAuthority(), newNode(), newClient(), newShow())
	return cmd
}

func (f *certFlags) add(cmd *cobra.Command, lifetime time.Duration) {
	cmd.Flags().SortFlags = false
	cmd.Flags().StringVar(&f.dir, "out", "chronik-certs", "`DIR` for the certificate authority and the certificates that it issues")
	cmd.Flags().IntVar(&f.days, "days", int(lifetime/(24*time.Hour)), "lifetime of new certificates, in days")
	input.WithUnit(cmd.Flags(), units.Days, "days")
	cmd.Flags().BoolVar(&f.renew, "renew", false, "replace existing certificates and their keys")
}

func (f *certFlags) addNode(cmd *cobra.Command, hosts string) {
	cmd.Flags().StringSliceVar(&f.hosts, "host", nil, hosts)
	cmd.Flags().StringVar(&f.name, "name", string(certs.DefaultNodeName), "name of each node in its certificate, as in cluster.tls.name")
}

func (f *certFlags) check() error {
	if f.days < 1 || f.days > 36_500 {
		return exit.Usagef("--days %d: want 1 to 36500", f.days)
	}
	if f.name != "" {
		if err := certs.NodeName(f.name).Check(); err != nil {
			return exit.Usagef("--name: %w", err)
		}
	}
	return nil
}

func (f *certFlags) lifetime() time.Duration { return time.Duration(f.days) * 24 * time.Hour }

// authority returns the authority in the directory. If there is none and create is true, it creates
// one.
func (f *certFlags) authority(create bool) (*certs.Authority, error) {
	d := certs.Directory(f.dir)
	a, err := d.Authority()
	if !errors.Is(err, fs.ErrNotExist) {
		return a, err
	}
	if _, found := os.Stat(filepath.Join(f.dir, "ca.crt")); create && errors.Is(found, fs.ErrNotExist) {
		return d.CreateAuthority(authorityName, time.Now(), certs.AuthorityLifetime, false)
	}
	return nil, fmt.Errorf("no authority: %w; `chronik cert authority` creates one", err)
}

const authorityName = "chronik authority"

// explained adds advice to the error for a file that already exists.
func explained(err error) error {
	if errors.As(err, new(*certs.ExistsError)) {
		return fmt.Errorf("%w; --renew replaces it", err)
	}
	return err
}

func newAuthority() *cobra.Command {
	f := &certFlags{}
	cmd := &cobra.Command{
		Use:   "authority",
		Short: "Create or renew the certificate authority (CA)",
		Long: `Authority creates the CA certificate and key, which sign all other certificates.

With --renew, it rotates the CA without downtime. Every ca.crt file then
contains both the new and the old CA:

  1. chronik cert authority --renew, and copy ca.crt to all nodes and clients
  2. chronik cert cluster --renew, and copy each certificate and key
  3. chronik cert client NAME --renew, for each client with a certificate
  4. at any later time, delete the old certificate, the second one in ca.crt

Nodes reload changed files without a restart.`,
		Example: `  chronik cert authority
  chronik cert authority --renew`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.check(); err != nil {
				return err
			}
			if _, err := certs.Directory(f.dir).CreateAuthority(authorityName, time.Now(), f.lifetime(), f.renew); err != nil {
				return explained(err)
			}
			return output.Printf(cmd, "%s has the new authority\n", filepath.Join(f.dir, "ca.crt"))
		},
	}
	f.add(cmd, certs.AuthorityLifetime)
	return cmd
}

func newNode() *cobra.Command {
	f := &certFlags{}
	cmd := &cobra.Command{
		Use:   "node ID",
		Short: "Create or renew the certificate of a node",
		Long: `Node creates a certificate for inter-broker connections (cluster.tls) and client
listeners (tls.cert). It must list the host names that clients connect to. A
renewed certificate keeps its host names unless you pass --host.`,
		Example: `  chronik cert node 4 --host kafka4.example.com --host 10.0.0.4
  chronik cert node 4 --renew`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := strconv.ParseInt(args[0], 10, 32)
			if err != nil || id < 0 {
				return exit.Usagef("%q is not the ID of a node", args[0])
			}
			if err := f.check(); err != nil {
				return err
			}
			a, err := f.authority(false)
			if err != nil {
				return err
			}
			if err := f.issueNode(a, int32(id), f.hosts); err != nil {
				return err
			}
			return f.printNodes(cmd, certs.Directory(f.dir).NodeDir(int32(id)))
		},
	}
	f.add(cmd, certs.Lifetime)
	f.addNode(cmd, "`HOST` to which clients connect; repeatable (default localhost)")
	return cmd
}

func (f *certFlags) issueNode(a *certs.Authority, id int32, hosts []string) error {
	if len(hosts) == 0 && !f.renew {
		hosts = []string{"localhost", "127.0.0.1", "::1"}
	}
	return explained(certs.Directory(f.dir).IssueNode(a, id, certs.NodeName(f.name), hosts, time.Now(), f.lifetime(), f.renew))
}

func newCluster() *cobra.Command {
	f, nodes := &certFlags{}, 0
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Create or renew the certificates of all nodes",
		Long: `Cluster creates certificates for nodes 1 to N, like 'chronik cert node'. It also
creates the CA if there is none. With --renew and without --nodes, it renews all
nodes that have a certificate in the directory.

Pass --host either one host per node, or hosts containing {id}, which expands to
the node ID.`,
		Example: `  chronik cert cluster --nodes 3 --host 10.0.0.1,10.0.0.2,10.0.0.3
  chronik cert cluster --nodes 3 --host kafka{id}.example.com
  chronik cert cluster --renew`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.check(); err != nil {
				return err
			}
			if nodes < 1 || nodes > 1000 {
				return exit.Usagef("--nodes %d: want 1 to 1000", nodes)
			}
			ids, err := f.clusterNodes(nodes, cmd.Flags().Changed("nodes"))
			if err != nil {
				return err
			}
			hosts, err := hostsOf(f.hosts, ids)
			if err != nil {
				return exit.Usage(err)
			}
			a, err := f.authority(true)
			if err != nil {
				return err
			}
			for i, id := range ids {
				if err := f.issueNode(a, id, hosts[i]); err != nil {
					return err
				}
			}
			if err := f.noteUnrenewed(cmd, ids); err != nil {
				return err
			}
			return f.printNodes(cmd, filepath.Join(f.dir, "node-ID"))
		},
	}
	f.add(cmd, certs.Lifetime)
	cmd.Flags().IntVar(&nodes, "nodes", 3, "number of nodes")
	f.addNode(cmd, "`HOSTS` to which clients connect (default localhost)")
	return cmd
}

// clusterNodes returns the IDs from 1 to count. A renewal without a given count covers the nodes in
// the directory instead: a node that it missed would be locked out when its certificate expires.
func (f *certFlags) clusterNodes(count int, given bool) ([]int32, error) {
	if f.renew && !given {
		if ids, err := f.issuedNodes(); err != nil || len(ids) > 0 {
			return ids, err
		}
	}
	ids := make([]int32, count)
	for i := range ids {
		ids[i] = int32(i + 1)
	}
	return ids, nil
}

// issuedNodes returns the sorted IDs of the nodes that have a certificate in the directory.
func (f *certFlags) issuedNodes() ([]int32, error) {
	entries, err := os.ReadDir(f.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var ids []int32
	for _, entry := range entries {
		var id int32
		if _, err := fmt.Sscanf(entry.Name(), "node-%d", &id); err != nil {
			continue
		}
		if _, err := os.Stat(certs.Directory(f.dir).NodeFiles(id).Cert); !errors.Is(err, fs.ErrNotExist) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil // a copy such as node-1.old repeats an ID
}

// noteUnrenewed names the nodes in the directory that --nodes has left out of a renewal.
func (f *certFlags) noteUnrenewed(cmd *cobra.Command, renewed []int32) error {
	if !f.renew {
		return nil
	}
	issued, err := f.issuedNodes()
	if rest := lists.Without(issued, renewed); len(rest) > 0 {
		output.Note(cmd, "the certificates of nodes %v were not renewed; omit --nodes to renew all", rest)
	}
	return err
}

// hostsOf distributes hosts to nodes.
func hostsOf(given []string, ids []int32) ([][]string, error) {
	nodes := len(ids)
	all := make([][]string, nodes)
	var single []string
	for _, host := range given {
		if !strings.Contains(host, "{id}") {
			single = append(single, host)
			continue
		}
		for i := range all {
			all[i] = append(all[i], strings.ReplaceAll(host, "{id}", strconv.Itoa(int(ids[i]))))
		}
	}
	if len(single) > 0 && len(single) != nodes {
		return nil, fmt.Errorf("--host has %d hosts for %d nodes: want one for each node, or hosts with {id}", len(single), nodes)
	}
	for i, host := range single {
		all[i] = append(all[i], host)
	}
	return all, nil
}

// printNodes prints how to install the files of nodes.
func (f *certFlags) printNodes(cmd *cobra.Command, dir string) error {
	p := &output.Lines{W: cmd.OutOrStdout()}
	if f.renew {
		p.Printf("Renewed. Copy the files in %s to each node; it reads them without a restart.", dir)
		return p.Err
	}
	const to = "/etc/chronik/tls"
	p.Printf("Copy the files in %s to %s on each node, readable by chronik. Configuration of all nodes:\n", dir, to)
	p.Printf(`"cluster.tls" = "required"          # in a running cluster, see docs/operate/tls.md`)
	p.Printf(`"cluster.tls.ca" = "%s/ca.crt"`, to)
	p.Printf(`"cluster.tls.cert" = "%s/node.crt"`, to)
	p.Printf(`"cluster.tls.key" = "%s/node.key"`, to)
	if f.name != string(certs.DefaultNodeName) {
		p.Printf(`"cluster.tls.name" = "%s"`, f.name)
	}
	p.Printf("\nThe listeners for clients can use the same files (tls.cert, tls.key). Keep %s secret, and away from the nodes.", filepath.Join(f.dir, "ca.key"))
	return p.Err
}

func newClient() *cobra.Command {
	f := &certFlags{}
	cmd := &cobra.Command{
		Use:   "client NAME",
		Short: "Create or renew the certificate of a client",
		Long: `Client creates a certificate with the subject CN=NAME, for a Kafka client that
authenticates with mutual TLS. Nodes cannot use it.`,
		Example: `  chronik cert client alice
  chronik cert client alice --days 30 --renew`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.check(); err != nil {
				return err
			}
			a, err := f.authority(false)
			if err != nil {
				return err
			}
			d := certs.Directory(f.dir)
			if err := d.IssueClient(a, args[0], time.Now(), f.lifetime(), f.renew); err != nil {
				return explained(err)
			}
			p := &output.Lines{W: cmd.OutOrStdout()}
			p.Printf("%s has client.crt, client.key and ca.crt; client.pem has key and certificate for Java (ssl.keystore.type=PEM)", d.ClientDir(args[0]))
			return p.Err
		},
	}
	f.add(cmd, certs.Lifetime)
	return cmd
}

// certView is a certificate as `chronik cert show` prints it.
type certView struct {
	File      string    `json:"file"`
	Subject   string    `json:"subject"`
	Names     []string  `json:"names"`
	Issuer    string    `json:"issuer"`
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Expires   time.Time `json:"expires"`              // when the certificate expires, or a CA in the files if that is earlier
	ExpiresBy string    `json:"expires_by,omitempty"` // the CA that expires before the certificate, if any
	Uses      []string  `json:"uses"`                 // any of "servers", "clients" and "authority"
	SHA256    string    `json:"sha256"`
}

func newShow() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "show FILE...",
		Short: "Show the certificates in PEM files",
		Example: `  chronik cert show chronik-certs/ca.crt chronik-certs/node-1/node.crt
  chronik cert show /etc/chronik/tls/node.crt --json`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, files []string) error {
			views := []certView{}
			var all []*x509.Certificate
			for _, file := range files {
				text, err := certs.ReadPEM(file)
				if err != nil {
					return err
				}
				chain, err := certs.ParseChain(text)
				if err != nil {
					return fmt.Errorf("%s: %w", file, err)
				}
				for _, c := range chain {
					views = append(views, viewCert(file, c))
				}
				all = append(all, chain...)
			}
			for i, c := range all {
				first := certs.FirstToExpire(c, all)
				if views[i].Expires = first.NotAfter; first != c {
					views[i].ExpiresBy = first.Subject.String()
				}
			}
			if asJSON {
				return output.JSON(cmd.OutOrStdout(), views)
			}
			for _, v := range views {
				if err := v.print(cmd.OutOrStdout(), time.Now()); err != nil {
					return err
				}
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func viewCert(file string, c *x509.Certificate) certView {
	digest := sha256.Sum256(c.Raw)
	v := certView{File: file, Subject: c.Subject.String(), Names: append([]string{}, certs.Names(c)...), Issuer: c.Issuer.String(),
		NotBefore: c.NotBefore, NotAfter: c.NotAfter, Uses: []string{}, SHA256: hex.EncodeToString(digest[:])}
	if c.IsCA {
		v.Uses = append(v.Uses, "authority")
	}
	for _, usage := range c.ExtKeyUsage {
		switch usage {
		case x509.ExtKeyUsageServerAuth:
			v.Uses = append(v.Uses, "servers")
		case x509.ExtKeyUsageClientAuth:
			v.Uses = append(v.Uses, "clients")
		case x509.ExtKeyUsageAny:
			v.Uses = append(v.Uses, "any")
		}
	}
	return v
}

func (v *certView) print(w io.Writer, now time.Time) error {
	p := &output.Lines{W: w}
	p.Printf("%s: %s", v.File, v.Subject)
	if len(v.Names) > 0 {
		p.Printf("  names    %s", strings.Join(v.Names, ", "))
	}
	p.Printf("  issuer   %s", v.Issuer)
	left := func(end time.Time) string {
		if end.After(now) {
			return output.Duration(end.Sub(now)) + " left"
		}
		return "expired"
	}
	p.Printf("  valid    from %s to %s (%s)", output.Time(v.NotBefore), output.Time(v.NotAfter), left(v.NotAfter))
	if v.ExpiresBy != "" {
		p.Printf("  usable   only until %s (%s), when the authority %s expires", output.Time(v.Expires), left(v.Expires), v.ExpiresBy)
	}
	if len(v.Uses) > 0 {
		p.Printf("  for      %s", strings.Join(v.Uses, ", "))
	}
	p.Printf("  sha256   %s", v.SHA256)
	return p.Err
}
