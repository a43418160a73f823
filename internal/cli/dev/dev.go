package dev

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/shell"
	"chronik/internal/base/vfs"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/dev/demo"
	"chronik/internal/cli/devcluster"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/secure"
	"chronik/internal/coord/schemas/serde"
)

// devFlags are the flags of `chronik dev`.
type devFlags struct {
	plan      devcluster.Plan
	ephemeral bool
	remove    string // the directory to remove, in the helper process that runs removeAtEnd
	noRestart bool
	demo      bool
	secure    bool
	schemas   int          // the schema registry port of node 1
	files     *secure.Node // the files for --secure; nil without that flag
}

// Command returns `chronik dev`.
func Command() *cobra.Command {
	d := &devFlags{}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a cluster on this machine",
		Long: `Dev runs each node of a cluster as a separate process. By default, Kafka clients
connect to ports 9092 to 9094; the nodes use ports 9291 to 9293 for each other
and 6092 to 6094 for HTTP. The schema registry of node 1 is at port 8081 unless
that port is taken; --set schemas=none turns the registry off.

Each node has a directory, DIR/node-1 and so on, with its data, its
configuration (node.toml) and its process ID (chronik.pid). A node that exits is
restarted. To run a single node yourself:

  chronik start --config DIR/node-1/node.toml

The nodes listen on 127.0.0.1. In a container, add --all-interfaces and publish
the ports under the same numbers: the nodes still advertise 127.0.0.1. Without
--secure, everyone who reaches these ports can read and write. In the container
image, DIR defaults to /data if the working directory is not writable.

With --demo, a simulated shop produces and consumes a few records per second. It
has shop.* topics with JSON, Avro and Protobuf, transactions, a group that lags,
and a queue with delays and dead letters in dlq.shop.emails. Its group and
transactional IDs also begin with "shop.", and it touches nothing else. A later
run with the same DIR continues where the last one stopped.`,
		Example: `  chronik dev
  chronik dev --nodes 5 --data /tmp/five --set num.partitions=6
  chronik dev --demo
  chronik dev --secure
  chronik dev --ephemeral --nodes 1 --kafka-port 0
  kill -9 $(cat chronik-dev/node-2/chronik.pid)`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runDev(cmd, d) },
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.IntVar(&d.plan.Nodes, "nodes", 3, "number of nodes")
	f.StringVar(&d.plan.Dir, "data", "./chronik-dev", "store data in `DIR`, created if missing")
	f.BoolVar(&d.ephemeral, "ephemeral", false, "for tests: print the addresses as JSON, exit when the parent process exits, and delete the data")
	f.StringVar(&d.remove, removerFlag, "", "remove the `DIR` of an ephemeral cluster when standard input is closed")
	_ = f.MarkHidden(removerFlag) // the flag exists
	f.BoolVar(&d.demo, "demo", false, "run example producers and consumers that keep the cluster busy")
	f.StringArrayVar(&d.plan.Set, "set", nil, "setting for all nodes, as `KEY=VALUE`; repeatable")
	f.BoolVar(&d.secure, "secure", false, "set up authentication, TLS and access control, including between nodes; DIR stays secure until --secure=false")
	f.BoolVar(&d.plan.Racks, "racks", false, "put the nodes into the racks a, b and c")
	f.BoolVar(&d.noRestart, "no-restart", false, "do not restart nodes that exit")
	f.BoolVar(&d.plan.AllInterfaces, "all-interfaces", false,
		"listen for clients on all interfaces, not only on 127.0.0.1; for a container's published ports")
	f.IntVar(&d.plan.KafkaPort, "kafka-port", 9092, "Kafka port of node 1; other nodes use the next ports; 0 selects free ports")
	f.IntVar(&d.plan.ClusterPort, "cluster-port", 9291, "cluster port of node 1; other nodes use the next ports")
	f.IntVar(&d.plan.HTTPPort, "http-port", 6092, "HTTP port of node 1; other nodes use the next ports")
	f.IntVar(&d.schemas, "schemas-port", 0, "schema registry port of node 1; other nodes use the next ports (default 8081 for node 1 if it is free, else free ports)")
	cmd.MarkFlagsMutuallyExclusive("data", "ephemeral")
	return cmd
}

func runDev(cmd *cobra.Command, d *devFlags) error {
	if d.remove != "" {
		return removeAtEnd(cmd.InOrStdin(), d.remove)
	}
	process.SurviveClosedOutput() // to the end, so that a last message cannot change the exit code
	if names := devcluster.KafkaVariables(); len(names) > 0 {
		output.Note(cmd, "the nodes ignore %s; use --set for their keys", strings.Join(names, ", "))
	}
	input.NoteReplaced(cmd, "set", d.plan.Set)
	d.fitImage(cmd)
	ctx, stop := context.WithCancel(cmd.Context())
	defer stop()
	kill, release := stopOnSignals(ctx, stop)
	defer release()
	if d.ephemeral {
		endWithParent(ctx, os.Getppid(), stop)
		dir, err := makeEphemeral()
		if err != nil {
			return err
		}
		d.plan.Dir = dir
		defer func() { _ = os.RemoveAll(dir) }() // a failure leaves files in the system's temporary directory
		if err := d.plan.Check(); err != nil {
			return exit.Usage(err)
		}
		defer d.freePorts(cmd.Flags())()
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	placed, err := devcluster.Place(d.plan)
	if err != nil {
		return exit.Usage(err)
	}
	if err := devcluster.CheckPorts(placed); err != nil { // check before any file is written
		return err
	}
	switch secured := secure.WasSecured(d.plan.Dir); {
	case d.secure || secured && !cmd.Flags().Changed("secure"):
		if d.files, err = secure.Cluster(&d.plan); err != nil {
			return vfs.WithFileSystem(err)
		}
	case secured:
		secure.OpenCluster(&d.plan)
	}
	defer d.planSchemas(cmd.Flags().Changed("schemas-port") || d.ephemeral && d.plan.KafkaPort == 0)()
	laid, err := devcluster.Lay(d.plan)
	if err != nil {
		return exit.Usage(err)
	}
	unlock, err := devcluster.LockForSupervisor(d.plan.Dir)
	if err != nil {
		return err
	}
	defer unlock()
	return d.supervise(ctx, cmd, self, laid, kill)
}

// stopOnSignals calls stop at the first signal, and closes kill at the second. A closed terminal
// sends SIGHUP more than once, so that never counts as the second.
func stopOnSignals(ctx context.Context, stop func()) (kill chan struct{}, release func()) {
	signals, hangups := make(chan os.Signal, 2), make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // Notify would undo nohup
		signal.Notify(hangups, syscall.SIGHUP)
	}
	kill = make(chan struct{})
	go func() {
		select {
		case <-signals:
		case <-hangups:
		case <-ctx.Done():
			return
		}
		process.DropEcho(signals)
		stop()
		<-signals
		close(kill)
	}()
	return kill, func() {
		signal.Stop(signals)
		signal.Stop(hangups)
	}
}

// planSchemas chooses the ports of the schema registry. By default only node 1 has a fixed port,
// because Kafka's REST proxy and Connect use the next two. The returned function release gives up
// the reservation of that port.
func (d *devFlags) planSchemas(given bool) (release func()) {
	first, release := d.schemas, func() {}
	if !given {
		first, release = devcluster.Claim(config.SchemasPort)
	}
	d.plan.Schemas = func(id int) int {
		if first == 0 || !given && id > 1 {
			return 0
		}
		return first + id - 1
	}
	return release
}

func (d *devFlags) supervise(ctx context.Context, cmd *cobra.Command, self string, laid []devcluster.Node, kill <-chan struct{}) error {
	stdout := output.Unchecked(cmd.OutOrStdout())
	messages, held := stdout, []*os.File(nil)
	if d.ephemeral {
		alive, wait, err := startRemover(self, d.plan.Dir)
		if err != nil {
			return err
		}
		defer wait()
		messages, held = output.Raw(cmd.ErrOrStderr()), []*os.File{alive}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	screen := newDevScreen(messages, laid, d.greeting(laid))
	if d.files != nil {
		screen.user, screen.password = secure.FirstUser, d.files.Password
	}
	sup := &devcluster.Supervisor{Binary: self, Nodes: laid, NoRestart: d.noRestart, Held: held, Changed: screen.changed, Line: screen.line}
	watching, done := context.WithCancel(context.Background())
	var watcher sync.WaitGroup
	watcher.Go(func() { screen.watch(watching) })
	running, endDemo := context.WithCancel(ctx)
	if d.demo {
		watcher.Go(func() { d.runDemo(running, laid, screen) })
	}
	var unannounced error
	if d.ephemeral {
		watcher.Go(func() {
			if unannounced = d.announce(running, stdout, laid, screen); unannounced != nil {
				stop()
			}
		})
	}
	err := sup.Run(ctx, kill)
	endDemo()
	done()
	watcher.Wait()
	switch {
	case unannounced != nil:
		return unannounced
	case errors.Is(err, devcluster.ErrAllDown):
		return err
	case err != nil:
		return exit.Usage(err)
	}
	return howStopped(sup.Status())
}

// howStopped returns an error with the worst exit code if a node did not stop cleanly.
func howStopped(all []devcluster.Status) error {
	worst := exit.OK
	var reasons []string
	for _, st := range all {
		if st.State != devcluster.Stopped || st.Why == "" || st.Code == exit.OK {
			continue
		}
		reasons = append(reasons, fmt.Sprintf("node %d: %s", st.Node.ID, st.Why))
		if st.Code == exit.Fatal || worst == exit.Fatal {
			worst = exit.Fatal
		} else {
			worst = exit.Cut
		}
	}
	if worst == exit.OK {
		return nil
	}
	return exit.With(worst, fmt.Errorf("nodes did not stop cleanly; no acknowledged record is lost: %s", strings.Join(reasons, "; ")))
}

// greeting returns the cluster's addresses and example commands.
func (d *devFlags) greeting(laid []devcluster.Node) []string {
	self := filepath.Base(os.Args[0])
	if strings.ContainsRune(os.Args[0], filepath.Separator) {
		self = os.Args[0]
	}
	var addrs, registries []string
	for _, n := range laid {
		addrs, registries = append(addrs, n.Kafka), append(registries, n.Schemas)
	}
	at := ""
	if laid[0].Kafka != connect.DefaultBootstrap {
		at = " -b " + laid[0].Kafka
	}
	dir := d.plan.Dir
	if rel, err := filepath.Rel(".", dir); err == nil && !strings.HasPrefix(rel, "..") {
		dir = rel
	}
	first := []string{fmt.Sprintf("  kcat -b %s -L", laid[0].Kafka)}
	if d.files != nil {
		first = []string{
			fmt.Sprintf("  export CHRONIK_COMMAND_CONFIG=%s    # the settings of the super user %s, also for Kafka's tools",
				shell.Word(d.files.ClientSettings()), secure.FirstUser),
			fmt.Sprintf("  kcat -b %s -F %s -L", laid[0].Kafka, shell.Word(d.files.KcatSettings())),
		}
	}
	where := []string{fmt.Sprintf("%s ready. Kafka clients connect to %s", human.Count(len(laid), "node"), strings.Join(addrs, ","))}
	where = append(where, "The console is at http://"+laid[0].HTTP+"/console/")
	if d.files != nil {
		where[1] += fmt.Sprintf(" (user %s, with the password in %s)", secure.FirstUser, d.files.ClientSettings())
	}
	if laid[0].Schemas != "" {
		where = append(where, "The schema registry is at "+strings.Join(registries, ","))
	}
	if d.demo {
		where = append(where, "A small shop writes example data to the topics shop.*")
		first = append(first, fmt.Sprintf("  %s trace key=%s%s", self, demo.FirstOrder, at))
	}
	return slices.Concat(where, []string{"Try, in another terminal:"}, first, []string{
		fmt.Sprintf("  echo hello | %s produce greetings%s", self, at),
		fmt.Sprintf("  %s consume greetings --from start%s", self, at),
		fmt.Sprintf("  %s cluster status%s", self, at),
		fmt.Sprintf("  %s explain greetings/0%s", self, at),
		fmt.Sprintf("  kill -9 $(cat %s)", filepath.Join(dir, "node-1", "chronik.pid")),
		"Press Ctrl-C to stop all nodes.",
	})
}

// runDemo runs the example shop from the time when all nodes serve until ctx ends.
func (d *devFlags) runDemo(ctx context.Context, laid []devcluster.Node, screen *devScreen) {
	select {
	case <-screen.ready:
	case <-ctx.Done():
		return
	}
	shop := demo.Shop{Failed: func(err error) { screen.print("demo: " + err.Error()) }}
	registry := serde.ClientOptions{Timeout: 30 * time.Second}
	var seeds []string
	for _, n := range laid {
		seeds, registry.URLs = append(seeds, n.Kafka), append(registry.URLs, n.Schemas)
	}
	shop.Client = append(connect.QuickFailover(), kgo.SeedBrokers(seeds...))
	if d.files != nil {
		login, conf, err := d.files.Client()
		if err != nil {
			shop.Failed(err)
			return
		}
		shop.Client, registry.TLS = append(shop.Client, login...), conf
		registry.Authorize = func(r *http.Request) error {
			r.SetBasicAuth(secure.FirstUser, d.files.Password)
			return nil
		}
	}
	if laid[0].Schemas != "" {
		shop.Registry = registry.Client()
		defer shop.Registry.Close()
	}
	shop.Run(ctx)
}
