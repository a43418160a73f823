package schema

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/diff"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

// Command returns `chronik schema`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "schema",
		Short: "Manage the schemas of Avro, Protobuf and JSON records",
		Long: `Manage the schemas in the cluster's registry, or in the one given by --registry.

A SCHEMA is a subject, which stands for its latest version, SUBJECT@VERSION, or
an ID. The values of a topic usually have the subject TOPIC-value.`,
		Example: `  chronik schema register orders-value order.avsc
  chronik schema check orders-value order.avsc
  chronik schema list`,
	}
	c := flags{connect.AddFlags(cmd).AddRegistryFlag(cmd)}
	cmd.AddCommand(newList(c), newGet(c), newRegister(c), newCheck(c), newDiff(c),
		newLevel(c), newExample(c), newDelete(c), newImport(c), newExport(c))
	return cmd
}

type flags struct{ *connect.RegistryFlags }

// withRegistry calls f with a client of the registry. --timeout limits each request.
func (c flags) withRegistry(cmd *cobra.Command, f func(context.Context, *serde.Client) error) error {
	client, err := c.Registry(cmd.Context())
	if err != nil {
		return err
	}
	defer client.Close()
	return subject.Explain(f(cmd.Context(), client))
}

// listed is a schema version as a registry lists it, without its text.
type listed struct {
	Subject string      `json:"subject"`
	Version int32       `json:"version"`
	ID      int32       `json:"id"`
	Type    schema.Type `json:"schemaType"`
	Deleted bool        `json:"deleted"`
}

func listedOf(v subject.Version) listed { return listed{v.Subject, v.Version, v.ID, v.Type, v.Deleted} }

func newList(c flags) *cobra.Command {
	var deleted bool
	cmd := &cobra.Command{
		Use:   "list [SUBJECT...]",
		Short: "List subjects with their latest versions, or all their versions",
		Example: `  chronik schema list
  chronik schema list orders-value --deleted`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().BoolVar(&deleted, "deleted", false, "include soft-deleted subjects and versions")
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
			versions, err := list(ctx, client, args, deleted)
			if err != nil {
				return err
			}
			all, header, rows := []listed{}, []string{"SUBJECT", "VERSION", "ID", "TYPE"}, [][]string{}
			if deleted {
				header = append(header, "DELETED")
			}
			for _, v := range versions {
				row := output.Row(v.Subject, v.Version, v.ID, v.Type, v.Deleted)
				all, rows = append(all, listedOf(v)), append(rows, row[:len(header)])
			}
			return c.PrintList(cmd, all, header, rows)
		})
	}
	return cmd
}

// list returns the versions of subjects or, without any, the latest version of each subject.
func list(ctx context.Context, client *serde.Client, subjects []string, deleted bool) (_ []subject.Version, err error) {
	named := len(subjects) > 0
	if !named {
		if subjects, _, err = listSubjects(ctx, client, deleted); err != nil {
			return nil, err
		}
	}
	lists, err := each(ctx, subjects, func(ctx context.Context, name string) ([]subject.Version, error) {
		versions, err := listVersions(ctx, client, name, deleted)
		if !named && (subject.NotFound(err) || err == nil && len(versions) == 0) { // the subject was deleted meanwhile
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if live := liveOnes(versions); !named {
			if len(live) > 0 {
				versions = live
			}
			versions = versions[len(versions)-1:]
		}
		return versions, fill(ctx, client, versions)
	})
	return slices.Concat(lists...), err
}

func liveOnes(versions []subject.Version) []subject.Version {
	return slices.DeleteFunc(slices.Clone(versions), func(v subject.Version) bool { return v.Deleted })
}

func newGet(c flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "get SCHEMA",
		Short: "Print a schema",
		Long: `Get prints the text of a schema. With --json it also prints the schema's ID,
type, references, metadata and rules.`,
		Example: `  chronik schema get orders-value > order.avsc
  chronik schema get orders-value@2
  chronik schema get 17 --json`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
			v, err := subject.Get(ctx, client, args[0])
			if err != nil {
				return err
			}
			return c.Print(cmd, v, func(w io.Writer) error {
				if !output.IsTerminal(output.Unchecked(w)) { // a file must get the exact schema
					w = output.Raw(w)
				}
				_, err := io.WriteString(w, diff.LaidOut(v.Text))
				return err
			})
		})
	}
	return cmd
}

// deletion is the result of `chronik schema delete`.
type deletion struct {
	Subject   string  `json:"subject"`
	Versions  []int32 `json:"versions"`
	Permanent bool    `json:"permanent"`
	DryRun    bool    `json:"dry_run"`
}

func newDelete(c flags) *cobra.Command {
	var d deletion
	var force bool
	cmd := &cobra.Command{
		Use:   "delete SUBJECT[@VERSION]",
		Short: "Delete a subject or one of its versions",
		Long: `Delete soft-deletes a subject or a version. Records that use its schemas remain
readable.

--permanent hard-deletes what was soft-deleted, after which those records cannot
be decoded. The built-in registry refuses this while retained records may use
the schema, unless you add --force.`,
		Example: `  chronik schema delete orders-value@3
  chronik schema delete orders-value
  chronik schema delete orders-value --permanent`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().BoolVar(&d.Permanent, "permanent", false, "permanently remove a subject or version that is already soft-deleted")
	cmd.Flags().BoolVar(&force, "force", false, "with --permanent: even if records may use the schemas")
	cmd.Flags().BoolVar(&d.DryRun, "dry-run", false, "print the versions and change nothing")
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if force && !d.Permanent {
			return exit.Usagef("--force needs --permanent")
		}
		return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
			path, err := d.choose(ctx, client, args[0])
			if err != nil {
				return err
			}
			send := func(client *serde.Client) error { return d.send(ctx, client, path, force) }
			if d.DryRun {
				err = rehearse(cmd, client, send)
			} else {
				err = send(client)
			}
			if err != nil {
				return err
			}
			if d.Permanent && !force {
				output.Note(cmd, "%s", schemas.UncheckedRecords)
			}
			return c.Print(cmd, d, d.print)
		})
	}
	return cmd
}

// choose stores in d the versions that a name, SUBJECT or SUBJECT@VERSION, stands for, and returns
// their path in the registry's API.
func (d *deletion) choose(ctx context.Context, client *serde.Client, name string) (path string, err error) {
	var number string
	d.Subject, number = subject.Split(name)
	versions, err := listVersions(ctx, client, d.Subject, true)
	if err != nil {
		return "", err
	}
	if live := liveOnes(versions); number == subject.Latest && len(live) > 0 {
		number = fmt.Sprint(live[len(live)-1].Version)
	}
	if path = subject.Path(d.Subject); number != "" {
		path += "/versions/" + number
		versions = slices.DeleteFunc(versions, func(v subject.Version) bool { return fmt.Sprint(v.Version) != number })
	}
	live, word := liveOnes(versions), shell.Word
	switch {
	case len(versions) == 0:
		return "", fmt.Errorf("%s does not exist: `chronik schema list %s --deleted` shows the versions",
			name, word(d.Subject))
	case d.Permanent && len(live) > 0:
		return "", fmt.Errorf("%s is not deleted: run `chronik schema delete %s` first", name, word(name))
	case !d.Permanent && len(live) == 0:
		return "", fmt.Errorf("%s is deleted already; --permanent removes it for good", name)
	case !d.Permanent:
		versions = live
	}
	for _, v := range versions {
		d.Versions = append(d.Versions, v.Version)
	}
	return path, nil
}

func (d *deletion) send(ctx context.Context, client *serde.Client, path string, force bool) error {
	if d.Permanent {
		path += "?permanent=true"
	}
	if force {
		path += "&force=true"
	}
	err := subject.Explain(client.Do(ctx, http.MethodDelete, path, nil, nil))
	if err != nil && strings.Contains(err.Error(), "force=true") {
		err = fmt.Errorf("%w\nTo delete it anyway, add --force, which sets force=true", err)
	}
	return err
}

func (d *deletion) print(w io.Writer) error {
	verb, noun, how := "deleted", "version", ""
	if d.DryRun {
		verb = "would delete"
	}
	if len(d.Versions) > 1 {
		noun = "versions"
	}
	if d.Permanent {
		how = " permanently"
	}
	lines := output.Lines{W: w}
	lines.Printf("%s %s %s of %s%s", verb, noun, output.IDs(d.Versions), d.Subject, how)
	return lines.Err
}
