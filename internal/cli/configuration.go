package cli

import (
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"chronik/internal/base/config"
	"chronik/internal/base/textfile"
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

// configSources reads the sources of the configuration.
func configSources(cmd *cobra.Command) (config.Sources, error) {
	src := config.Sources{Flags: map[string]string{}, Environ: os.Environ()}
	keys := map[string]string{}
	for _, k := range config.BrokerKeys() {
		if k.Flag != "" {
			keys[k.Flag] = k.Name
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		key, ok := keys[f.Name]
		if !ok {
			return
		}
		src.Flags[key] = f.Value.String()
		if list, ok := f.Value.(pflag.SliceValue); ok {
			src.Flags[key] = strings.Join(list.GetSlice(), ",")
		}
	})
	src.Set, _ = cmd.Flags().GetStringArray("set")
	src.FileName, _ = cmd.Flags().GetString("config")
	place := "--config"
	if src.FileName == "" {
		src.FileName, place = os.Getenv(config.EnvConfig), config.EnvConfig
	}
	if src.FileName != "" {
		text, err := os.ReadFile(src.FileName)
		if err != nil {
			return src, usage(fmt.Errorf("%s: %w", place, err))
		}
		if src.File, err = textfile.Decode(text); err != nil {
			return src, usage(fmt.Errorf("%s: %s: %w", place, src.FileName, err))
		}
	}
	return src, nil
}

// warnIgnored logs settings without effect: keys that never have an effect, and other ignored keys
// with the reason. It also logs secrets among the arguments.
func warnIgnored(cfg *config.Config, logger *slog.Logger) {
	var keys, others []string
	for _, i := range cfg.Ignored() {
		if i.Inert() {
			keys = append(keys, i.Name)
		} else {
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
