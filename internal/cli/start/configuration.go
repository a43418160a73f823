package start

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
)

// addConfigFlags adds --config, --set and the flags of configuration keys.
func addConfigFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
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
	flags.String("config", "", "read configuration `FILE`: TOML, or Kafka's server.properties (environment: "+config.EnvConfig+")")
	flags.StringArray("set", nil, "set any configuration `KEY=VALUE`; repeatable")
}

// flagUsage returns the first sentence of a key's documentation as the description of a flag.
func flagUsage(doc string) string {
	sentence, _, _ := strings.Cut(strings.TrimPrefix(doc, "The "), ". ")
	return strings.TrimSuffix(sentence, ".")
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
