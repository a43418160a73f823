package start

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/loglevel"
	"chronik/internal/base/vfs"
	"chronik/internal/cli/apply"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/secure"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/auth"
	"chronik/internal/node/broker"
	"chronik/internal/node/protection"
	"chronik/internal/storage/store"
)

const help = `Run a node until SIGTERM or SIGINT, or until its terminal closes. A second
signal stops it immediately.

When the node is ready, it prints one line with its addresses to standard
output.

Any setting can be given with --set, in the environment (num.partitions
is CHRONIK_NUM_PARTITIONS), or in a file: TOML, or Kafka's server.properties.
Flags take precedence over --set, then the environment, then the file. The
variables of Kafka's images, such as KAFKA_LISTENERS, rank just above the file.
'chronik help configuration' lists all settings.

With --secure, listeners without a protocol use TLS, clients authenticate, and
access control is on. The first start creates a CA, a certificate and
the super user admin, and prints the settings for clients, which are in
DATA/secure. The directory then stays secure without the flag; --secure=false
turns security off.

A new cluster gets its first super user with --first-user on all voters. The
password is the first line of --first-user-password-file or of standard input,
or the value of ` + input.EnvNewPassword + `.`

// Command returns `chronik start`. release names this build for other nodes.
func Command(version, release string) *cobra.Command {
	var pod podFlags
	cmd := &cobra.Command{
		Use:   "start",
		Short: "Run a node",
		Long:  help,
		Example: `  chronik start
  chronik start --secure --kafka 0.0.0.0:9092
  chronik start --config node1.toml --first-user admin \
    --first-user-password-file admin.txt
  chronik start --data /var/lib/chronik --kafka 0.0.0.0:9092
  chronik start --kafka 127.0.0.1:9092 --kafka sasl+tls://0.0.0.0:9093 \
    --tls-cert cert.pem --tls-key key.pem
  chronik start --set num.partitions=6 --set auto.create.topics.enable=false
  CHRONIK_LOG_RETENTION_HOURS=48 chronik start --config /etc/chronik.toml
  chronik start --config /opt/kafka/config/server.properties \
    --data /var/lib/chronik`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			defer func() { err = withFileSystem(err) }()
			if pod.check {
				return pod.checkSettings(cmd)
			}
			defer process.SurviveClosedOutput()()
			cfg, files, err := secure.StartConfig(cmd)
			if err != nil {
				return withOwner(err, os.Geteuid())
			}
			held, err := pod.inMaintenance()
			if err != nil {
				return err
			}
			if held {
				return hold(cmd.Context(), cfg, output.Raw(cmd.OutOrStdout()), output.Raw(cmd.ErrOrStderr()))
			}
			var orphaned <-chan struct{}
			if supervised, _ := cmd.Flags().GetBool("supervised"); supervised {
				orphaned = watchParent(cmd)
			}
			deps := broker.Deps{Version: version, Release: release, Machine: pod.machine, FirstUser: firstUserOf(cmd, cfg)}
			deps.NamesAllPeers = orphaned != nil
			stdout := process.AtLevel(output.Unchecked(cmd.OutOrStdout()), slog.LevelInfo)
			err = runNode(cmd.Context(), cfg, files, deps, orphaned, stdout, output.Raw(cmd.ErrOrStderr()))
			return withOwner(err, os.Geteuid())
		},
	}
	input.AddConfigFlags(cmd.Flags())
	cmd.Flags().Bool("secure", false, "set up authentication, TLS and access control of a single node")
	cmd.Flags().Bool("supervised", false, "stop when standard input closes, and ignore a second SIGTERM; for chronik dev")
	_ = cmd.Flags().MarkHidden("supervised") // the flag exists
	pod.add(cmd)
	return cmd
}

// runNode runs a node until a signal, the end of ctx or a fatal error. files is nil without
// --secure, and orphaned without --supervised. runNode fills in the fields of deps that depend on
// the operating system.
func runNode(ctx context.Context, cfg *config.Config, files *secure.Node, deps broker.Deps, orphaned <-chan struct{}, stdout, stderr io.Writer) error {
	logger := newLogger(cfg, stderr)
	if err := checkDirectory(cfg.DataDir); err != nil {
		return exit.Usage(files.Undo(err))
	}
	warnIgnored(cfg, logger)
	sandbox, shared := process.SandboxOf(ctx) // a node in a sandbox does not own the process
	deps.FS, deps.Listen, deps.Dial = sandbox.FS, sandbox.Listen, sandbox.Dial
	// A terminal that closes during a stop must not count as the second signal.
	signals, hungUp := make(chan os.Signal, 2), make(chan os.Signal, 1)
	if !shared {
		var err error
		if cfg, err = fitDisk(ownProcess(cfg, &deps, logger), vfs.OS{}); err != nil {
			return files.Undo(err)
		}
		deps.Listen = listenOnLocalhost(cfg, orphaned != nil, logger)
		warnVolumes(cfg, logger)
		defer watchHangups(logger, hungUp)()
	}
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	defer context.AfterFunc(ctx, func() { signals <- syscall.SIGTERM })()
	fatal := make(chan error, 1)
	deps.Clock, deps.Logger = clock.System{}, logger
	deps.ResetFirstUser = files != nil && files.Changed
	deps.Apply = apply.OnNode
	deps.Fatal = func(err error) { fatal <- err }
	node := broker.NewNode(cfg, deps)

	starting, cancel := context.WithCancel(context.Background())
	defer cancel()
	started := make(chan error, 1)
	go func() { started <- startNode(starting, node, files) }()
	var stop os.Signal
	serving := false
	for stop == nil {
		select {
		case err := <-started:
			if err != nil {
				return failedStart(err)
			}
			serving = true
			writeSettings(files, logger)
			announce(stdout, deps.Version, cfg, node, files) // scripts wait for the first line of this output
			if !shared {
				process.ReleaseProgram()
			}
		case err := <-fatal:
			return fatalExit(err)
		case stop = <-signals:
		case stop = <-hungUp:
		case <-orphaned:
			stop = syscall.SIGTERM
		}
	}
	if !serving {
		cancel()
	}
	// A SIGTERM to all of a user's processes arrives twice, because the parent passes it on.
	if orphaned != nil {
		signal.Ignore(syscall.SIGTERM)
	}
	process.DropEcho(signals)
	if !serving {
		awaitInterrupted(node, started, signals)
		return exit.With(exit.Cut, fmt.Errorf("%v while starting", stop))
	}
	return stopNode(cfg, node, logger, signals, fatal)
}

// writeSettings writes the settings for the clients of a node with --secure.
func writeSettings(files *secure.Node, logger *slog.Logger) {
	if files == nil {
		return
	}
	if err := files.WriteSettings(); err != nil {
		logger.Error("the settings for clients were not written", "error", err)
	}
}

// ownProcess tunes the process for a node, gives deps the machine's disks, and returns the
// configuration for the machine's memory.
func ownProcess(cfg *config.Config, deps *broker.Deps, logger *slog.Logger) *config.Config {
	process.AbortOnCrash()
	tuneRuntime()
	if cfg.ClusterAddr() != "" {
		process.RelaxTimers()
	}
	deps.FS, deps.OpenFiles, deps.Unmounted = vfs.OS{}, vfs.RaiseOpenFiles, vfs.Unmounted
	deps.DiskOf = vfs.DiskOf
	deps.Used = used
	deps.Uptime = machineUptime()
	return fitMemory(cfg, os.DirFS("/"), logger)
}

// startNode starts the node. If that fails before the node has recorded its security settings in
// the data directory, startNode removes the files that --secure has created. An interrupted start
// keeps them, because the cluster may have the first user already.
func startNode(ctx context.Context, node broker.Node, files *secure.Node) error {
	err := node.Start(ctx)
	if err != nil && ctx.Err() == nil && !node.RecordedProtection() {
		return files.Undo(err)
	}
	return err
}

// interruptLimit bounds the wait for an interrupted start, which may be blocked reading a password
// from standard input.
const interruptLimit = 5 * time.Second

// awaitInterrupted waits until an interrupted start has closed the data directory, or for a second
// signal.
func awaitInterrupted(node broker.Node, started <-chan error, signals <-chan os.Signal) {
	ctx, cancel := context.WithTimeout(context.Background(), interruptLimit)
	defer cancel()
	go func() {
		defer cancel()
		if <-started == nil { // the signal came too late to interrupt the start
			_ = node.Close(ctx) // the exit code already says that the stop was not clean
		}
	}()
	select {
	case <-ctx.Done():
	case <-signals:
	}
}

// checkDirectory rejects a data directory of Apache Kafka, whose topics the node could not serve.
func checkDirectory(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, "meta.properties")); err != nil {
		return nil
	}
	if _, err := os.Stat(filepath.Join(dir, "node")); err == nil {
		return nil // already used by chronik
	}
	return fmt.Errorf("%s contains data of Apache Kafka, whose format is not supported: use an empty directory (--data DIR), and copy the topics from the "+
		"running Kafka cluster with `chronik link` (docs/features/migration.md)", dir)
}

func announce(stdout io.Writer, version string, cfg *config.Config, node broker.Node, files *secure.Node) {
	addrs, http := node.Serves()
	http = cmp.Or(http, "off")
	_, _ = fmt.Fprintf(stdout, "chronik %s serves Kafka on %s (HTTP %s, data %s)\n", version, strings.Join(addrs, ", "), http, cfg.DataDir)
	if url := node.SchemasURL(); url != "" {
		_, _ = fmt.Fprintf(stdout, "The schema registry is at %s\n", url)
		if os.Getenv(config.EnvImageData) != "" && config.Loopback(cfg.Schemas) {
			_, _ = fmt.Fprintf(stdout, "For a published port or other containers, set %s.\n", connect.SchemasInImage)
		}
	}
	// With access control, the suggested commands would need ACLs first.
	if addr := connect.LocalAddr(addrs); addr != "" && !cfg.Access.Control {
		at := ""
		if addr != connect.DefaultBootstrap {
			at = " -b " + addr
		}
		_, _ = fmt.Fprintf(stdout, "Try: echo hello | chronik produce greetings%s; "+
			"chronik consume greetings --from start%s; or kcat -b %s -L. Press Ctrl-C to stop.\n",
			at, at, addr)
	}
	announceVariables(stdout, cfg)
	announceMemory(stdout, cfg)
	if node.NewData() { // a new directory may mean that --data is misspelled, or a disk not mounted
		_, _ = fmt.Fprintf(process.AtLevel(stdout, slog.LevelWarn), "The data directory %s is new. "+
			"If you expected data there, stop the node before clients write, and check that its disk is mounted.\n",
			cfg.DataDir)
	}
	if url := node.ConsoleURL(); url != "" {
		_, _ = fmt.Fprintf(stdout, "The console is at %s\n", url)
	}
	if node.TrustsLocalClients() {
		_, _ = fmt.Fprintln(stdout,
			"Everyone on this host, or with a tunnel to it, can make changes there; see http.changes.")
	}
	if files != nil {
		files.Announce(stdout, addrs)
	}
}

// failedStart gives the error of a start its exit code, if another start would not help.
func failedStart(err error) error {
	switch {
	case vfs.IsAny(err, protection.ErrUnprotected, store.ErrOtherNode, formation.ErrExpected):
		return exit.Usage(err)
	case errors.Is(err, controller.ErrOldCopy):
		return exit.With(exit.Fatal, err)
	}
	return err
}

// fatalExit returns the error of a node that had to stop.
func fatalExit(err error) error {
	if !vfs.IsAny(err, controller.ErrOldCopy, controller.ErrDiverged, peer.ErrLeftBehind, peer.ErrTwin,
		kafka.ErrStaleBrokerEpoch) {
		err = fmt.Errorf("stopped: cannot make data durable: %w", err)
	}
	return exit.With(exit.Fatal, err)
}

func newLogger(cfg *config.Config, stderr io.Writer) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(cfg.LogLevel)); err != nil {
		level = slog.LevelWarn
	}
	opts := &slog.HandlerOptions{Level: slog.Level(math.MinInt)} // let everything pass: package loglevel does the filtering
	out := process.LogHandler(stderr, func(w io.Writer) slog.Handler {
		if cfg.LogFormat == "json" {
			return slog.NewJSONHandler(w, opts)
		}
		return slog.NewTextHandler(w, opts)
	})
	return slog.New(loglevel.New(level).Handler(out))
}

// stopper is the part of a broker.Node that stops it.
type stopper interface {
	BeginStop(context.Context)
	Close(context.Context) error
}

var errLate = exit.With(exit.Cut, errors.New("stopped after shutdown.max.ms; no acknowledged record is lost"))

// stopNode closes the node. A second signal or a fatal error stops it immediately.
func stopNode(cfg *config.Config, node stopper, logger *slog.Logger, signals <-chan os.Signal, fatal <-chan error) error {
	ended := make(chan error, 2)
	go func() {
		// The default limit is too short to also wait for replicas that are catching up, so that
		// wait is added to it. A limit that the user has set covers the whole stop, because a
		// supervisor may kill the node right after it.
		if _, chosen := cfg.Given()[config.ShutdownLimitKey]; !chosen {
			node.BeginStop(context.Background())
		}
		late := clock.System{}.AfterFunc(cfg.ShutdownLimit+cfg.ShutdownLimit/2, func() { ended <- errLate })
		defer late.Stop()
		ended <- closeNode(cfg, node, logger)
	}()
	select {
	case err := <-ended:
		return err
	case <-signals:
		return exit.With(exit.Cut, errors.New("stopped immediately by a second signal; no acknowledged record is lost"))
	case err := <-fatal:
		return fatalExit(err)
	}
}

// closeNode returns after shutdown.max.ms, unless a part of the node ignores that limit.
func closeNode(cfg *config.Config, node stopper, logger *slog.Logger) error {
	ctx, cancel := context.WithTimeout(context.Background(), cfg.ShutdownLimit)
	defer cancel()
	switch err := node.Close(ctx); {
	case errors.Is(err, context.DeadlineExceeded):
		logger.Warn("requests aborted at shutdown", "error", err)
		return exit.With(exit.Cut, errors.New("stopped after shutdown.max.ms with requests in progress; no acknowledged record is lost"))
	case err != nil:
		return fmt.Errorf("stop: %w", err)
	}
	return nil
}

// withFileSystem completes the error of a file system that cannot lock or sync. No restart helps,
// except that the lock service of NFS may not be up yet.
func withFileSystem(err error) error {
	advised := vfs.WithFileSystem(err)
	if advised == err || errors.Is(err, syscall.ENOLCK) || errors.As(err, new(*exit.Error)) {
		return advised
	}
	return exit.Usage(advised)
}

// withOwner completes a permission error with the owner of the file, or of the nearest visible
// directory above it. It adds nothing if that owner is the user self.
func withOwner(err error, self int) error {
	var denied *fs.PathError
	if !errors.As(err, &denied) || !errors.Is(denied, fs.ErrPermission) {
		return err
	}
	name := denied.Path
	var stat syscall.Stat_t
	for syscall.Stat(name, &stat) != nil {
		if name == filepath.Dir(name) {
			return err
		}
		name = filepath.Dir(name)
	}
	if int(stat.Uid) == self {
		return err
	}
	if abs, err := filepath.Abs(name); err == nil {
		name = abs
	}
	advice := "start the node as the owner, or change the owner"
	if os.Getenv(config.EnvImageData) != "" {
		advice = fmt.Sprintf("the image does not run as root. Give the files to its user, for a volume with "+
			"`docker run --rm -v VOLUME:/data busybox chown -R %d:%d /data`, or run the container with --user %d",
			self, os.Getegid(), stat.Uid)
	}
	return fmt.Errorf("%w: %s belongs to user %s, and this process runs as %s: %s", err, name, userName(int(stat.Uid)), userName(self), advice)
}

func userName(id int) string {
	if u, err := user.LookupId(strconv.Itoa(id)); err == nil {
		return u.Username
	}
	return strconv.Itoa(id)
}

// warnIgnored logs settings without effect: keys that never have an effect, and other ignored keys
// with the reason. It also logs secrets among the arguments.
func warnIgnored(cfg *config.Config, logger *slog.Logger) {
	var keys, others []string
	for _, i := range cfg.Ignored() {
		switch {
		case i.Inert():
			keys = append(keys, cmp.Or(i.Variable(), i.Name))
		case i.Variable() != "":
			others = append(others, fmt.Sprintf("%s (%s)", i.Variable(), i.Why))
		default:
			others = append(others, fmt.Sprintf("%s (%s: %s)", i.Name, i.Place, i.Why))
		}
	}
	if secrets := cfg.SecretArguments(); len(secrets) > 0 {
		logger.Warn("other users of this machine can see secrets from --set in the list of processes; set them in a file or the environment",
			"keys", strings.Join(secrets, ", "))
	}
	if len(keys) > 0 {
		logger.Warn("settings have no effect; see chronik help configuration", "keys", strings.Join(keys, ", "))
	}
	if len(others) > 0 {
		logger.Warn("settings ignored", "settings", strings.Join(others, ", "))
	}
}

// announceVariables names the KAFKA_* variables in effect outside the image, where they may have
// been set for another broker.
func announceVariables(stdout io.Writer, cfg *config.Config) {
	if names := cfg.Variables(); len(names) > 0 && os.Getenv(config.EnvImageData) == "" {
		_, _ = fmt.Fprintf(stdout, "The node has read %s from the environment; CHRONIK_KAFKA_VARIABLES=off ignores such variables.\n",
			strings.Join(names, ", "))
	}
}

// firstUserOf returns the first user of a new cluster from the configuration, nil if there is none.
// Its password is read when the cluster is formed: later starts need no password.
func firstUserOf(cmd *cobra.Command, cfg *config.Config) *formation.FirstUser {
	name := cfg.Access.FirstUser
	if name == "" {
		return nil
	}
	return &formation.FirstUser{Name: name, Credentials: sync.OnceValues(func() ([]metadata.ScramChange, error) {
		password, err := input.NewPassword(cmd, cfg.Access.FirstPassword, "first.user.password.file")
		if err != nil {
			return nil, exit.Usage(err)
		}
		return auth.NewCredentials(name, password)
	})}
}
