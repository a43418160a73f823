package input

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"chronik/internal/base/lists"
	"chronik/internal/base/units"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
)

// rewritten is the value of a flag whose text passes through a function first.
type rewritten struct {
	pflag.Value
	rewrite func(string) (string, error)
}

func (r *rewritten) Set(text string) error {
	text, err := r.rewrite(text)
	if err != nil {
		return err
	}
	return r.Value.Set(text)
}

// WithUnit lets numeric flags that are measured in u also accept a value with a unit.
func WithUnit(flags *pflag.FlagSet, u units.Unit, names ...string) {
	for _, name := range names {
		f := flags.Lookup(name)
		f.Value = &rewritten{f.Value, u.Plain}
	}
}

// readValues wraps the flags of a command and its subcommands, so that durations accept days and
// weeks, and a flag that is given twice prints a warning.
func readValues(cmd *cobra.Command, seen map[*pflag.Flag]bool) {
	read := func(f *pflag.Flag) {
		if _, list := f.Value.(pflag.SliceValue); list || f.Value.Type() == "bool" || seen[f] {
			return
		}
		seen[f] = true
		duration, before := f.Value.Type() == "duration", ""
		if duration && f.DefValue == "0s" { // the help omits a default of "0", but not of "0s"
			f.DefValue = "0"
		}
		f.Value = &rewritten{f.Value, func(text string) (string, error) {
			if f.Changed && text != before {
				output.Note(cmd, "--%s is given more than once; only the last value counts", f.Name)
			}
			if before = text; !duration {
				return text, nil
			}
			d, err := units.ParseDuration(text)
			return d.String(), err
		}}
	}
	for _, flags := range []*pflag.FlagSet{cmd.Flags(), cmd.PersistentFlags()} {
		sorted := flags.SortFlags
		flags.SortFlags = false // otherwise every run would sort the flags of all commands
		flags.VisitAll(read)
		flags.SortFlags = sorted
	}
	for _, sub := range cmd.Commands() {
		readValues(sub, seen)
	}
}

// Given returns those of the named flags that the command line has, as "--a, --b".
func Given(cmd *cobra.Command, names ...string) string {
	names = lists.Filter(names, cmd.Flags().Changed)
	if len(names) == 0 {
		return ""
	}
	return "--" + strings.Join(names, ", --")
}

// NoEffect prints a note that the named flags have no effect, if the command line has any of them.
// when completes the note, as in "with --raw". This is not an error, so that scripts which pass
// such flags keep working.
func NoEffect(cmd *cobra.Command, when string, names ...string) {
	if given := Given(cmd, names...); given != "" {
		output.Note(cmd, "%s: no effect %s", given, when)
	}
}

// unusedKey is the annotation of a flag that the command has not needed yet.
const unusedKey = "unused"

// Watch marks a flag that only some commands or runs need, such as --http. Code that uses the flag
// calls the returned function; [NoteUnused] reports the flag if none did.
func Watch(f *pflag.Flag) (used func()) {
	f.Annotations = map[string][]string{unusedKey: nil}
	return sync.OnceFunc(func() { delete(f.Annotations, unusedKey) })
}

// NoteUnused names the flags that had no effect on a command that has succeeded.
func NoteUnused(cmd *cobra.Command) {
	if help, _ := cmd.Flags().GetBool("help"); help {
		return
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if _, unused := f.Annotations[unusedKey]; unused {
			NoEffect(cmd, "on this run", f.Name)
		}
	})
}

// AddHints turns errors in the flags and arguments of all commands into usage errors that name the
// next step. It also calls readValues.
func AddHints(root *cobra.Command) {
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return exit.Usagef("%w%s (see '%s --help')", err, flagHint(cmd, err), cmd.CommandPath())
	})
	readValues(root, map[*pflag.Flag]bool{})
	checkArguments(root)
	checkHelp(root)
}

// checkArguments turns invalid arguments, and flags that are missing or exclude each other, into
// usage errors. A command that only groups others prints its help, and refuses unknown commands.
func checkArguments(cmd *cobra.Command) {
	if cmd.HasSubCommands() && !cmd.Runnable() {
		cmd.Args = cobra.NoArgs
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if err != nil {
				err = argumentError(cmd, args, err)
			}
			if err = cmp.Or(err, cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups()); err != nil {
				return exit.Usagef("%w (see '%s --help')", err, cmd.CommandPath())
			}
			// `cluster remove` and `region follow` are exempt: --wait changes their plans, and so
			// has an effect in a dry run.
			if dryRun, _ := cmd.Flags().GetBool("dry-run"); dryRun && cmd.Name() != "remove" && cmd.Name() != "follow" {
				NoEffect(cmd, "with --dry-run", "wait", "no-wait")
			}
			return nil
		}
	}
	for _, sub := range cmd.Commands() {
		checkArguments(sub)
	}
}

// argumentError completes an error of cobra with the command that the user probably meant.
func argumentError(cmd *cobra.Command, args []string, err error) error {
	switch {
	case cmd.HasSubCommands() && len(args) > 0:
		if meant := commandsLike(cmd, args[0]); meant != "" {
			return fmt.Errorf("%w; did you mean %s?", err, meant)
		}
		return err
	case strings.HasPrefix(err.Error(), "unknown command"): // cobra says this also of commands without subcommands
		return fmt.Errorf("unexpected argument %q; usage: %s", args[0], cmd.UseLine())
	}
	return fmt.Errorf("%w; usage: %s", err, cmd.UseLine())
}

// otherVerbs maps commands of other tools to chronik's commands with the same meaning.
var otherVerbs = map[string][]string{
	"delete": {"remove"}, "remove": {"delete"}, "create": {"add", "allow"}, "add": {"create"},
	"show": {"describe"}, "config": {"alter"}, "seek": {"reset-offsets"},
	"info": {"status"}, "health": {"status"},
}

// commandsLike returns the subcommands with a similar name or the same meaning, or else such
// top-level commands: "topic consume" is "consume".
func commandsLike(cmd *cobra.Command, name string) string {
	for _, parent := range []*cobra.Command{cmd, cmd.Root()} {
		parent.SuggestionsMinimumDistance = 2 // letters that differ
		similar := parent.SuggestionsFor(name)
		for _, sub := range parent.Commands() {
			if slices.Contains(otherVerbs[name], sub.Name()) {
				similar = append(similar, sub.Name())
			}
		}
		all := lists.Map(similar, func(found string) string { return fmt.Sprintf("'%s %s'", parent.CommandPath(), found) })
		if len(all) > 0 {
			return strings.Join(all, " or ")
		}
	}
	return ""
}

// kafkaFlags maps flags of Kafka's tools, rpk and kcat to chronik's flags with the same meaning.
var kafkaFlags = map[string]string{
	"broker-list": "--bootstrap", "brokers": "--bootstrap", "from-beginning": "--from start", "offset": "--from", "o": "--from", "max-messages": "--count",
	"num": "--count", "replication-factor": "--replicas", "if-not-exists": "--if-missing", "add-config": "--config", "to-earliest": "--to start",
	"to-latest": "--to end", "to-offset": "--to", "to-datetime": "--to @TIME",
}

// flagHint returns what an unknown flag was probably meant to be, or "".
func flagHint(cmd *cobra.Command, err error) string {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return ""
	}
	name := unknown.GetSpecifiedName()
	if same := kafkaFlags[name]; same != "" {
		if flag, _, _ := strings.Cut(same[2:], " "); cmd.Flag(flag) != nil {
			return "; use " + same
		}
	}
	for _, noun := range []string{"topic", "group"} {
		named := strings.Contains(cmd.Use, strings.ToUpper(noun)) || cmd.HasParent() && cmd.Parent().Name() == noun && strings.Contains(cmd.Use, "NAME")
		if named && (name == noun || name == noun[:1]) {
			return fmt.Sprintf("; the %s is an argument: %s", noun, cmd.UseLine())
		}
	}
	if unknown.GetSpecifiedShortnames() != "" {
		return ""
	}
	for _, sub := range cmd.Commands() { // a flag may be meant as a subcommand, as in kafka-topics --create
		if sub.Name() == name {
			return fmt.Sprintf("; use '%s'", sub.CommandPath())
		}
	}
	hint := ""
	cmd.Flags().VisitAll(func(f *pflag.Flag) { // such as --partition for --partitions
		if !f.Hidden && (strings.HasPrefix(f.Name, name) || strings.HasPrefix(name, f.Name)) {
			hint = "; did you mean --" + f.Name + "?"
		}
	})
	return hint
}

// checkHelp makes `chronik help NAME` fail if there is no command of that name.
func checkHelp(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() != "help" {
			continue
		}
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			found, rest, _ := cmd.Root().Find(args)
			if len(rest) == 0 {
				return nil
			}
			return exit.Usage(argumentError(found, rest, fmt.Errorf("unknown command %q for %q", rest[0], found.CommandPath())))
		}
	}
}
