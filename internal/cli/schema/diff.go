package schema

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas/diff"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

func newDiff(c flags) *cobra.Command {
	var exitCode bool
	cmd := &cobra.Command{
		Use:   "diff SCHEMA [SCHEMA|FILE]",
		Short: "Show the differences between two schemas",
		Long: `Diff compares a schema with another one, or with a file (.avsc, .proto or
.json). Given one version, it compares it with the previous one. Formatting is
ignored.`,
		Example: `  chronik schema diff orders-value
  chronik schema diff orders-value@1 orders-value@3
  chronik schema diff orders-value order.avsc --exit-code`,
		Args: cobra.RangeArgs(1, 2),
	}
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "exit with 1 if the schemas differ")
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
			sides, err := readSides(ctx, client, args)
			if err != nil {
				return err
			}
			text := diff.Unified(sides[0].against(sides[1]), sides[1].against(sides[0]))
			result := map[string]any{"from": sides[0].name, "to": sides[1].name, "equal": text == "", "diff": text}
			err = c.Print(cmd, result, func(w io.Writer) error {
				_, err := io.WriteString(w, text)
				return err
			})
			if err == nil && exitCode && text != "" {
				return exit.With(exit.Failure, nil)
			}
			return err
		})
	}
	return cmd
}

// side is one of the two schemas that a diff compares.
type side struct {
	name    string
	version subject.Version
	source  *schema.Source // nil for a file
}

func readSides(ctx context.Context, client *serde.Client, names []string) (sides []side, err error) {
	if len(names) == 1 {
		if names, err = withPrevious(ctx, client, names[0]); err != nil {
			return nil, err
		}
	}
	for _, name := range names {
		s := side{name: name}
		if subject.IsFile(name) {
			s.version, err = subject.Read(name, nil, "")
		} else if s.version, err = subject.Get(ctx, client, name); err == nil {
			s.name = s.version.String()
			s.source, err = subject.Source(ctx, client, s.version)
		}
		if err != nil {
			return nil, err
		}
		sides = append(sides, s)
	}
	return sides, nil
}

// withPrevious returns the name of the version that precedes the given one, and the name of the
// given one.
func withPrevious(ctx context.Context, client *serde.Client, name string) ([]string, error) {
	v, err := subject.Get(ctx, client, name)
	if err != nil {
		return nil, err
	}
	if v.Subject == "" {
		return nil, exit.Usagef("a schema given by ID has no version before it: name two schemas")
	}
	versions, err := listVersions(ctx, client, v.Subject, false)
	if err != nil {
		return nil, err
	}
	for i := len(versions) - 1; i >= 0; i-- {
		if versions[i].Version < v.Version {
			return []string{versions[i].String(), v.String()}, nil
		}
	}
	return nil, fmt.Errorf("%v has no version before it: name two schemas", v)
}

// against returns the version to compare with the other side. A file takes the other side's
// references. References, metadata and rules are compared only if both sides are versions in a
// registry.
func (s side) against(other side) diff.Side {
	d := diff.Side{Name: s.name, Source: s.source}
	switch {
	case s.source == nil:
		if d.Source = (&schema.Source{Type: s.version.Type, Text: s.version.Text}); other.source != nil {
			d.Source.References = other.source.References
		}
	case other.source != nil:
		d.References, d.Metadata, d.RuleSet = s.version.References, s.version.Metadata, s.version.RuleSet
	}
	return d
}
