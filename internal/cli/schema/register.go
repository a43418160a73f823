package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

const fileHelp = `The file extension determines the type: .avsc is Avro, .proto Protobuf, and
.json JSON Schema, or Avro if it defines a record, enum or fixed. Use - to read
standard input.

A reference gives the name by which the schema refers to another one: the full
name of an Avro type, the path of a Protobuf import, or the URL of a $ref.`

// fileFlags say how files are read.
type fileFlags struct {
	kind       string
	references []string
	normalize  bool
}

func (f *fileFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.kind, "type", "", "avro, protobuf or json; by default taken from the file's extension")
	cmd.Flags().StringArrayVarP(&f.references, "reference", "r", nil,
		"refer to another schema, `NAME=SUBJECT[@VERSION]`; repeatable")
	cmd.Flags().BoolVar(&f.normalize, "normalize", false, "ignore differences of order and spelling in the schema")
}

// proposal is a schema file that is to be registered under a subject.
type proposal struct {
	file string
	subject.Version
}

// read reads the schema files. The arguments are pairs of a subject and a file.
func (f *fileFlags) read(cmd *cobra.Command, pairs []string) (all []proposal, err error) {
	kind := schema.Type(strings.ToUpper(f.kind))
	if !slices.Contains([]schema.Type{"", schema.Avro, schema.Protobuf, schema.JSON}, kind) {
		return nil, exit.Usagef("--type %q: want avro, protobuf or json", f.kind)
	}
	for _, r := range f.references {
		if name, target, _ := strings.Cut(r, "="); name == "" || target == "" {
			return nil, exit.Usagef("--reference %q: want NAME=SUBJECT or NAME=SUBJECT@VERSION", r)
		}
	}
	for pair := range slices.Chunk(pairs, 2) {
		if _, version := subject.Split(pair[0]); pair[0] == "" || version != "" {
			return nil, exit.Usagef("%q: want a subject without a version, such as orders-value", pair[0])
		}
		v, err := subject.Read(pair[1], cmd.InOrStdin(), kind)
		if err != nil {
			return nil, err
		}
		v.Subject = pair[0]
		all = append(all, proposal{pair[1], v})
	}
	return all, nil
}

// refer adds the references to proposals.
func (f *fileFlags) refer(ctx context.Context, client *serde.Client, all []proposal) error {
	for i := range all {
		in, _ := schemas.Split(all[i].Subject)
		for _, r := range f.references {
			name, target, _ := strings.Cut(r, "=")
			to, version := subject.Split(target)
			version = cmp.Or(version, subject.Latest)
			v, err := subject.Get(ctx, client, schemas.Qualify(in, to)+"@"+version)
			if err != nil {
				return fmt.Errorf("--reference %s: %w", r, subject.Explain(err))
			}
			all[i].References = append(all[i].References, schemas.Reference{Name: name, Subject: to, Version: v.Version})
		}
	}
	return nil
}

// withFiles reads pairs of a subject and a file, and calls run with the resulting proposals.
func (f *fileFlags) withFiles(
	cmd *cobra.Command, c flags, pairs []string, run func(context.Context, *serde.Client, []proposal) error,
) error {
	all, err := f.read(cmd, pairs)
	if err != nil {
		return err
	}
	return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
		if err := f.refer(ctx, client, all); err != nil {
			return err
		}
		return run(ctx, client, all)
	})
}

func newRegister(c flags) *cobra.Command {
	var f fileFlags
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "register SUBJECT FILE",
		Short: "Add a schema to a subject",
		Long: `Register adds a version to a subject, unless the subject has that schema
already. The registry refuses a schema that is not compatible with the earlier
versions.

` + fileHelp,
		Example: `  chronik schema register orders-value order.avsc
  chronik schema register orders-value order.proto \
    --reference money.proto=money@2`,
		Args: cobra.ExactArgs(2),
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "make all checks, and change nothing")
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return f.withFiles(cmd, c, args, func(ctx context.Context, client *serde.Client, all []proposal) error {
			if dryRun {
				return f.rehearseRegistration(cmd, c, client, all[0])
			}
			v, added, err := subject.Register(ctx, client, args[0], all[0].Version, f.normalize)
			if err != nil {
				return fmt.Errorf("%s: %w", args[1], subject.Explain(err))
			}
			result := struct {
				listed
				Added bool `json:"added"`
			}{listedOf(v), added}
			return c.Print(cmd, result, func(io.Writer) error {
				if added {
					return output.Printf(cmd, "registered %v with the ID %d\n", v, v.ID)
				}
				return output.Printf(cmd, "already registered as %v with the ID %d\n", v, v.ID)
			})
		})
	}
	return cmd
}

// rehearseRegistration is a dry run. Unlike a check, it also finds a missing permission, or a
// read-only mode.
func (f *fileFlags) rehearseRegistration(cmd *cobra.Command, c flags, client *serde.Client, p proposal) error {
	if err := f.checkAll(cmd, c, client, []proposal{p}); err != nil {
		return err
	}
	if _, err := subject.LookUp(cmd.Context(), client, p.Subject, p.Version, f.normalize); !subject.NotFound(err) {
		return err // nothing would be written
	}
	return rehearse(cmd, client, func(dry *serde.Client) error {
		return subject.Explain(dry.Do(cmd.Context(), http.MethodPost, subject.Path(p.Subject)+"/versions"+subject.Normalize(f.normalize), p.Request(), nil))
	})
}

func newCheck(c flags) *cobra.Command {
	var f fileFlags
	var byName bool
	cmd := &cobra.Command{
		Use:   "check SUBJECT FILE [SUBJECT FILE]...",
		Short: "Check that schemas are valid and compatible; register nothing",
		Long: `Check asks the registry whether each file could be the next version of its
subject, and prints the reasons if not. It changes nothing. The exit code is 0
if all files pass, 1 if one does not or the registry fails, and 2 if a file
cannot be read.

` + fileHelp,
		Example: `  chronik schema check orders-value order.avsc payments-value payment.avsc
  chronik schema check --by-name schemas/*.avsc    # such as orders-value.avsc`,
		Args: cobra.MinimumNArgs(1),
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&byName, "by-name", false, "treat all arguments as files, and use each file's name without its extension as the subject")
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		pairs := args
		if byName {
			pairs = nil
			for _, file := range args {
				pairs = append(pairs, strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)), file)
			}
		}
		for pair := range slices.Chunk(pairs, 2) {
			// Refuse a plain list of files. It would pass the check, because each file would be the
			// first version of a new subject.
			if _, err := os.Stat(pair[0]); len(pair) < 2 ||
				!byName && err == nil && subject.IsFile(pair[0]) && filepath.Base(pair[0]) != filepath.Base(pair[1]) {
				return exit.Usagef("want a subject before each file, or --by-name")
			}
		}
		return f.withFiles(cmd, c, pairs, func(_ context.Context, client *serde.Client, all []proposal) error {
			return f.checkAll(cmd, c, client, all)
		})
	}
	return cmd
}

// verdict is the result of a check.
type verdict struct {
	File    string   `json:"file"`
	Subject string   `json:"subject"`
	Passes  bool     `json:"passes"`
	First   bool     `json:"first"`             // the subject has no versions
	Version int32    `json:"version,omitempty"` // the existing version with this schema, if any
	Reasons []string `json:"reasons"`
}

func (f *fileFlags) checkAll(cmd *cobra.Command, c flags, client *serde.Client, all []proposal) error {
	verdicts, err := each(cmd.Context(), all, func(ctx context.Context, p proposal) (verdict, error) {
		v, err := f.check(ctx, client, p)
		if subject.Code(err) == schemas.InvalidSchema {
			v.Reasons, err = []string{subject.Explain(err).Error()}, nil
		}
		return v, err
	})
	if err != nil {
		return err
	}
	err = c.Print(cmd, verdicts, func(w io.Writer) error {
		lines := output.Lines{W: w}
		for _, v := range verdicts {
			switch {
			case !v.Passes:
				lines.Printf("%s: refused for %s", v.File, v.Subject)
			case v.First:
				lines.Printf("%s: valid as the first version of %s", v.File, v.Subject)
			case v.Version > 0:
				lines.Printf("%s: already registered as %s@%d", v.File, v.Subject, v.Version)
			default:
				lines.Printf("%s: compatible with %s", v.File, v.Subject)
			}
			for _, reason := range v.Reasons {
				lines.Printf("  %s", reason)
			}
		}
		return lines.Err
	})
	if n := len(slices.DeleteFunc(verdicts, func(v verdict) bool { return v.Passes })); err == nil && n > 0 {
		return fmt.Errorf("%d of %s would be refused", n, human.Count(len(all), "schema"))
	}
	return err
}

func (f *fileFlags) check(ctx context.Context, client *serde.Client, p proposal) (verdict, error) {
	v := verdict{File: p.file, Subject: p.Subject, Reasons: []string{}}
	found, err := subject.LookUp(ctx, client, p.Subject, p.Version, f.normalize)
	if !subject.NotFound(err) {
		v.Passes, v.Version = err == nil, found.Version
		return v, err
	}
	v.First = subject.Code(err) == schemas.SubjectNotFound
	var result struct {
		Compatible *bool    `json:"is_compatible"`
		Messages   []string `json:"messages"`
	}
	path, query := "/compatibility"+subject.Path(p.Subject)+"/versions", subject.Normalize(f.normalize)+"&verbose=true"
	err = client.Do(ctx, http.MethodPost, path+query, p.Request(), &result)
	if unsupported(err) { // some registries compare only with a given version
		err = client.Do(ctx, http.MethodPost, path+"/"+subject.Latest+query, p.Request(), &result)
	}
	switch {
	// The subject is new, so the registry has not parsed the schema. Do that here.
	case v.First && subject.NotFound(err) && len(p.References) == 0:
		if _, err := serde.Parse(&schema.Source{Type: p.Type, Text: p.Text}); err != nil {
			v.Reasons = append(v.Reasons, err.Error())
		}
		v.Passes = len(v.Reasons) == 0
	case err != nil:
		return v, err
	case result.Compatible == nil:
		return v, errors.New("the registry's response does not say whether the schema is compatible")
	case *result.Compatible:
		v.Passes = true
	default:
		v.Reasons = append(v.Reasons, result.Messages...)
	}
	return v, nil
}

// unsupported reports whether an error means that a registry lacks the route.
func unsupported(err error) bool {
	r, ok := errors.AsType[*serde.Refusal](err)
	return ok && !subject.NotFound(err) && (r.Status == http.StatusNotFound || r.Status == http.StatusMethodNotAllowed)
}

// The path prefixes that make a request to the built-in registry a dry run.
const (
	whole = "/dry-run"
	// asStep checks one step of a longer plan. It skips the checks against the registry's content,
	// which the earlier steps would change.
	asStep = "/dry-run-step"
)

// NoDryRun is the note about a registry that lacks these routes.
const NoDryRun = "this registry has no dry run, so it may still refuse the change, for example for a missing permission"

// rehearsal returns a client whose changes are dry runs; nil if the registry does not support dry
// runs.
func rehearsal(ctx context.Context, client *serde.Client, prefix string) (*serde.Client, error) {
	dry := client.Below(prefix)
	err := dry.Do(ctx, http.MethodGet, "/", nil, &struct{}{})
	if r, ok := errors.AsType[*serde.Refusal](err); ok && r.Status < http.StatusInternalServerError && r.Status != http.StatusTooManyRequests {
		return nil, nil
	}
	return dry, err
}

// rehearse sends a change as a dry run.
func rehearse(cmd *cobra.Command, client *serde.Client, change func(*serde.Client) error) error {
	dry, err := rehearsal(cmd.Context(), client, whole)
	if err == nil && dry == nil {
		output.Note(cmd, NoDryRun)
	} else if err == nil {
		err = change(dry)
	}
	return err
}
