package input

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/units"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// KeyValues parses the KEY=VALUE arguments of a flag. Durations and sizes may have units.
func KeyValues(cmd *cobra.Command, flag string, args []string) (map[string]*string, error) {
	values := map[string]*string{}
	for _, arg := range args {
		k, v, ok := strings.Cut(arg, "=")
		if !ok || k == "" {
			return nil, exit.Usagef("--%s %q: want KEY=VALUE", flag, arg)
		}
		v, err := units.Plain(k, v)
		if err != nil {
			return nil, exit.Usagef("--%s %s: %w", flag, k, err)
		}
		values[k] = &v
	}
	NoteReplaced(cmd, flag, args)
	return values, nil
}

// Removals adds the keys of --delete-config to values, each with the value nil. check refuses an
// unknown key, which a node would remove without an error.
func Removals(values map[string]*string, keys []string, check func(string) error) error {
	for _, key := range keys {
		if err := check(key); err != nil {
			return exit.Usagef("--delete-config: %w", err)
		}
		if values[key] != nil {
			return exit.Usagef("%s is in both --config and --delete-config", key)
		}
		values[key] = nil
	}
	return nil
}

// NoteReplaced names the keys for which the KEY=VALUE arguments of a flag have several values.
func NoteReplaced(cmd *cobra.Command, flag string, args []string) {
	last := map[string]string{}
	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=")
		if earlier, twice := last[key]; twice && earlier != value {
			output.Note(cmd, "--%s %s is given more than once; only the last value counts", flag, key)
		}
		last[key] = value
	}
}

// ParsePartition parses TOPIC/PARTITION.
func ParsePartition(arg string) (topic string, partition int32, err error) {
	i := strings.LastIndexByte(arg, '/')
	if i > 0 {
		n, err := strconv.ParseInt(arg[i+1:], 10, 32)
		if err == nil && n >= 0 {
			return arg[:i], int32(n), nil
		}
	}
	return "", 0, fmt.Errorf("%q: want TOPIC/PARTITION, for example orders/0", arg)
}

// NoPartition is the error for a partition that a topic does not have.
func NoPartition(topic string, partition int32, partitions int) error {
	return exit.Usagef("topic %s has no partition %d, only 0 to %d", topic, partition, partitions-1)
}

// Position is the value of a flag that names a place in a log.
type Position struct {
	api.Position
	Given string // the flag with its value, for messages
	Reads bool   // the command only reads from there, so a time in the future does no harm
}

// ParsePosition parses the value of a flag; see [api.ParsePosition].
func ParsePosition(cmd *cobra.Command, flag, text string) (Position, error) {
	p, err := parsePosition(cmd, flag+" "+text, text)
	return Position{Position: p, Given: flag + " " + text}, err
}

// ParseTime parses the value of a flag, and returns milliseconds since 1970; see [api.ParseTime].
func ParseTime(cmd *cobra.Command, flag, text string) (int64, error) {
	p, err := parsePosition(cmd, flag+" "+text, "@"+strings.TrimPrefix(text, "@"))
	return p.N, err
}

// Timestamp returns the time in a flag that ParseTime or ParsePosition has read as ms. Unlike ms,
// it can be before 1970; see [api.ParseTimestamp].
func Timestamp(text string, ms int64) int64 {
	if ms > 0 {
		return ms
	}
	zoned, _ := api.WithZone(text, time.Local)
	ms, _ = api.ParseTimestamp(zoned, time.Now())
	return ms
}

// parsePosition reads a time without a zone as commands print it, in the local zone.
func parsePosition(cmd *cobra.Command, given, text string) (p api.Position, err error) {
	zoned, err := api.WithZone(text, time.Local)
	if err == nil {
		p, err = api.ParsePosition(zoned, time.Now())
	}
	switch {
	case err != nil:
		return p, exit.Usagef("%s: %w", given, err)
	case zoned != text && !strings.HasSuffix(zoned, "Z"):
		output.Advise(cmd, "%s is read as local time, %s; add UTC to a time from the console", given, strings.TrimPrefix(zoned, "@"))
	case p.Kind == api.AtTime && p.N > 0 && text == fmt.Sprint("@", p.N) && time.UnixMilli(p.N).UTC().Year() == 1970:
		output.Note(cmd, "%s is in January 1970; a duration needs a unit, such as 90s or 2h", given)
	}
	return p, nil
}

// Start returns the position as the start of a consumer.
func (p Position) Start() kgo.Offset {
	switch o := kgo.NewOffset(); {
	case p.Kind == api.AtStart:
		return o.AtStart()
	case p.Kind == api.AtOffset:
		return o.At(p.N)
	case p.Kind == api.AtTime:
		return o.AfterMilli(p.N)
	case p.N < 0:
		return o.AtEnd().Relative(p.N)
	default:
		return o.AtEnd()
	}
}

// ConfigChange has the flags of a command that shows or changes a configuration.
type ConfigChange struct {
	set, unset []string
	DryRun     bool
}

// Add adds the flags to a command. unsetHelp describes --delete-config.
func (c *ConfigChange) Add(cmd *cobra.Command, unsetHelp string) {
	f := cmd.Flags()
	f.StringArrayVarP(&c.set, "config", "c", nil, "set `KEY=VALUE`; repeatable")
	f.StringArrayVar(&c.unset, "delete-config", nil, unsetHelp)
	f.BoolVar(&c.DryRun, "dry-run", false, "validate the change without applying it")
}

// Values returns the keys to change, as [Removals] leaves them. There are none if the command is to
// show the configuration. json is the value of --json.
func (c *ConfigChange) Values(cmd *cobra.Command, check func(string) error, json bool) (map[string]*string, error) {
	values, err := KeyValues(cmd, "config", c.set)
	if err == nil {
		err = Removals(values, c.unset, check)
	}
	switch {
	case err != nil:
		return nil, err
	case c.DryRun && len(values) == 0:
		return nil, exit.Usagef("--dry-run needs --config or --delete-config")
	case json && len(values) > 0:
		return nil, exit.Usagef("--json is only for showing the configuration")
	}
	return values, nil
}
