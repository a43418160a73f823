package input

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"chronik/internal/base/config"
	"chronik/internal/base/textfile"
	"chronik/internal/base/vfs"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/node/broker"
	"chronik/internal/storage/store"
)

// AddConfigFlags adds --config, --set and the flags of configuration keys.
func AddConfigFlags(flags *pflag.FlagSet) {
	flags.SortFlags = false
	for _, k := range config.BrokerKeys() {
		switch {
		case k.Flag == "":
		case k.Type == config.List:
			flags.StringSlice(k.Flag, config.SplitList(k.Default), flagUsage(k.Doc))
		default:
			flags.String(k.Flag, k.Default, flagUsage(k.Doc))
		}
	}
	flags.String("config", "", "read configuration `FILE`: TOML, or Kafka's server.properties (environment: "+
		config.EnvConfig+")")
	flags.StringArray("set", nil, "any setting, as `KEY=VALUE`; repeatable")
}

// flagUsage returns the first sentence of a key's documentation as the description of a flag.
func flagUsage(doc string) string {
	sentence, _, _ := strings.Cut(strings.TrimPrefix(doc, "The "), ". ")
	return strings.TrimSuffix(sentence, ".")
}

// settingFlags returns the values of the given flags that stand for keys, by key.
func settingFlags(flags *pflag.FlagSet) map[string]string {
	values := map[string]string{}
	for _, k := range config.BrokerKeys() {
		if !flags.Changed(k.Flag) {
			continue
		}
		value := flags.Lookup(k.Flag).Value
		values[k.Name] = value.String()
		if list, ok := value.(pflag.SliceValue); ok {
			values[k.Name] = strings.Join(list.GetSlice(), ",")
		}
	}
	return values
}

// ConfigSources reads the sources of the configuration.
func ConfigSources(cmd *cobra.Command) (config.Sources, error) {
	src := config.Sources{Flags: settingFlags(cmd.Flags()), Environ: os.Environ(), Host: host{}}
	src.Set, _ = cmd.Flags().GetStringArray("set")
	NoteReplaced(cmd, "set", src.Set)
	for _, setting := range src.Set {
		key, value, _ := strings.Cut(setting, "=")
		if flag, overridden := src.Flags[key]; overridden && flag != value {
			output.Note(cmd, "--set %s: no effect with --%s", key, config.BrokerKey(key).Flag)
		}
	}
	src.FileName, _ = cmd.Flags().GetString("config")
	return withFile(src)
}

// NodeConfig returns the configuration of this machine's node: from the environment, and from the
// file that it names or the package's. See also [WithNodeFlags].
func NodeConfig(ctx context.Context) (*config.Config, error) {
	src, err := withFile(config.Sources{Environ: os.Environ(), Host: host{}})
	if err == nil {
		src, err = OrPackageFile(ctx, WithNodeFlags(src))
	}
	if err != nil {
		return nil, err
	}
	return config.Load(src)
}

// PackageFile is the configuration file of the systemd unit.
const PackageFile = "/etc/chronik/chronik.toml"

// OrPackageFile adds [PackageFile] to sources that have no file, if it exists. After an error, it
// returns src. This is for commands that look for a node: `chronik start` must not take over the
// service's data directory and identity.
func OrPackageFile(ctx context.Context, src config.Sources) (config.Sources, error) {
	name := PackageFile
	if sandbox, ok := process.SandboxOf(ctx); ok {
		name = sandbox.PackageFile
	}
	if src.FileName != "" {
		return src, nil
	}
	text, err := host{}.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return src, nil
	}
	if err != nil {
		return src, fmt.Errorf("cannot read the node's configuration: %w", err)
	}
	src.FileName, src.File = name, text
	return src, nil
}

// LoadOrPackage loads a configuration. If that is not enough for the command, it adds
// [PackageFile], and says so.
func LoadOrPackage(cmd *cobra.Command, src config.Sources, enough func(*config.Config) bool) (*config.Config, error) {
	cfg, err := config.Load(src)
	if err != nil || src.FileName != "" || enough(cfg) {
		return cfg, err
	}
	if src, err = OrPackageFile(cmd.Context(), src); err != nil || src.FileName == "" {
		return cfg, err
	}
	output.Advise(cmd, "using %s", src.FileName)
	return config.Load(src)
}

// withFile reads the configuration file that src names, or else the one that the environment names.
func withFile(src config.Sources) (config.Sources, error) {
	place := "--config"
	if src.FileName == "" {
		src.FileName, place = os.Getenv(config.EnvConfig), config.EnvConfig
	}
	if src.FileName != "" {
		text, err := os.ReadFile(src.FileName)
		if err != nil {
			return src, exit.Usagef("%s: %w", place, err)
		}
		if src.File, err = textfile.Decode(text); err != nil {
			return src, exit.Usagef("%s: %s: %w", place, src.FileName, err)
		}
	}
	return src, nil
}

// host is the [config.Host] of this process.
type host struct{}

func (host) Name() string {
	name, _ := os.Hostname() // the configuration refuses an empty name where it needs one
	return name
}

func (host) ReadFile(name string) ([]byte, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return textfile.Decode(text)
}

func (host) PredatesVariables(dir string) bool { return broker.PredatesVariables(vfs.OS{}, dir) }

// otherImages are the data directories of Apache's and Confluent's images, and of Bitnami's.
var otherImages = []string{"/var/lib/kafka/data", "/bitnami/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"}

// sharedNames are the data directories of wurstmeister's image and of Redpanda's. Compose files
// also mount scripts and certificates on /kafka, so these directories count only if isFreeForData.
var sharedNames = []string{"/kafka", "/var/lib/redpanda/data"}

// SecureDir is the directory of --secure's files, inside the data directory.
const SecureDir = "secure"

// isFreeForData reports whether a directory is writable and empty, or a node has begun to use it.
// --secure writes its files before the node starts, and then loads the configuration again.
func isFreeForData(dir string) bool {
	names, err := vfs.OS{}.ReadDir(dir)
	names = slices.DeleteFunc(names, func(name string) bool { return name == "lost+found" || name == SecureDir })
	empty := err == nil && len(names) == 0 && unix.Access(dir, unix.W_OK) == nil
	return empty || slices.Contains(names, "partitions")
}

// earlierDefault is the data directory that earlier container images used if the command had no
// --data.
const earlierDefault = "/chronik-data"

// Volume chooses the data directory in a container. It prefers a directory that has a node's data,
// and then a volume that was mounted for Kafka. The image's own volume comes last: it always
// exists, but is anonymous unless the user mounts one.
func (host) Volume(own string, logDirs []string) string {
	mounted := mountedForKafka(logDirs, vfs.VolumeOf)
	for _, dir := range sharedNames {
		if vfs.VolumeOf(dir) != "" && isFreeForData(dir) {
			mounted = append(mounted, dir)
		}
	}
	for _, dir := range slices.Concat(mounted, logDirs, []string{earlierDefault, own}) {
		// Treat an unreadable directory as used, so that startup reports its owner.
		if _, err := os.Stat(filepath.Join(dir, store.IdentityName)); err == nil || errors.Is(err, fs.ErrPermission) {
			return dir
		}
	}
	return append(mounted, own)[0]
}

// mountedForKafka returns Kafka's usual data directories that are on mounted volumes. A volume on
// /tmp counts only for directories in logDirs, because containers with a read-only root often have
// a temporary volume there, which is lost with the pod.
func mountedForKafka(logDirs []string, volumeOf func(dir string) string) (mounted []string) {
	for _, dir := range slices.Concat(logDirs, otherImages) {
		if volume := volumeOf(dir); volume != "" && (volume != "/tmp" || slices.Contains(logDirs, dir)) {
			mounted = append(mounted, dir)
		}
	}
	return mounted
}
