package schema

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/textfile"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/serde"
)

// envSourceAuth has the credentials for the source of an import.
const envSourceAuth = "CHRONIK_SOURCE_AUTH"

// conflictsShown is the number of conflicts that are printed without --json.
const conflictsShown = 20

var errInContext = errors.New("import and export copy all contexts: give the URL without /contexts/")

func newExport(c flags) *cobra.Command {
	return &cobra.Command{
		Use:   "export",
		Short: "Print all schemas and settings as JSON, for import",
		Long: `Export prints the versions of all subjects and contexts with their IDs,
including deleted ones, and the compatibility levels and modes. With access
control, it includes only the subjects that the user may describe.`,
		Example: `  chronik schema export > schemas.json`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if c.InContext() {
				return exit.Usage(errInContext)
			}
			return c.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
				s, err := readSnapshot(ctx, client)
				if err != nil {
					return err
				}
				return output.JSON(cmd.OutOrStdout(), s)
			})
		},
	}
}

type importFlags struct {
	flags
	ca                  string
	dryRun, schemasOnly bool
}

func newImport(c flags) *cobra.Command {
	f := &importFlags{flags: c}
	cmd := &cobra.Command{
		Use:   "import URL|FILE",
		Short: "Import another registry or an export, keeping schema IDs",
		Long: `Import copies the versions of all subjects and contexts with their IDs,
including deleted ones, and the compatibility levels and modes. Use - to read
standard input.

It writes nothing if this registry uses one of the IDs or versions for another
schema, or would refuse a change. It lists the schemas that chronik stores but
cannot parse, invalid rules, and unsupported settings. If a schema is too large,
it copies the others and exits with 1. Run it again to copy new versions, or to
finish after an interruption.

The credentials for the URL are in ` + envSourceAuth + `, as USER:PASSWORD or a
token, or in the URL.`,
		Example: `  ` + envSourceAuth + `=key:secret \
    chronik schema import https://old:8081 --dry-run
  chronik schema import schemas.json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	cmd.Flags().StringVar(&f.ca, "source-ca", "", "verify the source with the CA certificates in this PEM `FILE`")
	cmd.Flags().BoolVar(&f.schemasOnly, "schemas-only", false, "do not copy compatibility levels or modes")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "print what would be copied and change nothing")
	c.AddJSON(cmd)
	return cmd
}

func (f *importFlags) run(cmd *cobra.Command, source string) error {
	if f.InContext() {
		return exit.Usage(errInContext)
	}
	from, err := f.read(cmd, source)
	if err != nil {
		return err
	}
	return f.withRegistry(cmd, func(ctx context.Context, client *serde.Client) error {
		to, err := readSnapshot(ctx, client)
		if err != nil {
			return err
		}
		// Without versions, the target does not list a subject or context.
		scopes := slices.Collect(maps.Keys(from.Settings))
		for _, v := range from.Versions {
			scopes = append(scopes, v.Subject)
		}
		unlisted := slices.DeleteFunc(lists.Set(scopes), func(scope string) bool {
			_, read := to.Settings[scope]
			return read
		})
		if err := to.readSettings(ctx, client, unlisted); err != nil {
			return err
		}
		return f.copy(cmd, client, from, to)
	})
}

// copy sends all changes as a dry run first, so that a refusal leaves the registry unchanged.
func (f *importFlags) copy(cmd *cobra.Command, client *serde.Client, from, to *snapshot) error {
	ctx := cmd.Context()
	dry, err := rehearsal(ctx, client, asStep)
	if err != nil {
		return err
	}
	builtIn := dry != nil // only chronik's registry has dry runs
	var leftOut, invalidRules []string
	if builtIn && !f.schemasOnly {
		leftOut, invalidRules = from.adaptSettings()
	}
	from.pinReferences()
	p := newPlan(from, to, !f.schemasOnly, builtIn)
	if builtIn {
		p.findUnparsed(true)
	}
	switch {
	case len(p.conflicts) > 0:
		return cmp.Or(f.report(cmd, p, nil, nil), fmt.Errorf("%s; nothing was imported. "+
			"Delete the versions here permanently, or import into an empty registry", human.Count(len(p.conflicts), "conflict")))
	case dry != nil:
		if err := p.apply(ctx, dry); err != nil {
			return fmt.Errorf("%w\nNothing was imported", err)
		}
	case f.dryRun:
		output.Note(cmd, NoDryRun)
	}
	if !f.dryRun {
		if err := p.apply(ctx, client); err != nil {
			return fmt.Errorf("%w\nThe import is incomplete, and subjects may be in the mode IMPORT: "+
				"repeat the command to finish it", err)
		}
	}
	if err := f.report(cmd, p, leftOut, invalidRules); err != nil || len(p.tooLarge) == 0 {
		return err
	}
	return fmt.Errorf("%s cannot be copied; their records cannot be decoded here, and new schemas may get their IDs",
		human.Count(len(p.tooLarge), "version"))
}

// read reads the source. Its errors never quote the argument, which may be a mistyped URL with
// credentials.
func (f *importFlags) read(cmd *cobra.Command, source string) (*snapshot, error) {
	if !strings.HasPrefix(source, "https://") {
		input.NoEffect(cmd, "without an https:// source", "source-ca")
	}
	if strings.Contains(source, "://") {
		if strings.Contains(source, "/contexts/") {
			return nil, exit.Usage(errInContext)
		}
		client, err := f.OtherRegistry("the source", source, envSourceAuth, f.ca)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		s, err := readSource(cmd.Context(), client)
		if err != nil {
			return nil, fmt.Errorf("read the source: %w", err)
		}
		return s, nil
	}
	var text []byte
	var err error
	if source == "-" {
		text, err = io.ReadAll(cmd.InOrStdin())
	} else if text, err = os.ReadFile(source); err != nil {
		return nil, exit.Usagef("the source is neither a file (%v) nor a URL with http:// or https://",
			errors.Unwrap(err))
	}
	if err == nil {
		text, err = textfile.Decode(text)
	}
	s := new(snapshot)
	if err == nil {
		err = json.Unmarshal(text, s)
	}
	if err == nil && s.Format != snapshotFormat {
		err = fmt.Errorf(`want "exportFormat": %d`, snapshotFormat)
	}
	if err != nil {
		return nil, exit.Usagef("the source is not the output of `chronik schema export`: %v", err)
	}
	return s, nil
}

func (f *importFlags) report(cmd *cobra.Command, p *plan, leftOut, invalidRules []string) error {
	isTooLarge := func(v subject.Version) bool { return p.tooLarge[keyOf(v)] != "" }
	p.add, p.hide = slices.DeleteFunc(p.add, isTooLarge), slices.DeleteFunc(p.hide, isTooLarge)
	result := struct {
		Added        int      `json:"added"`
		Deleted      int      `json:"deleted"`
		Present      int      `json:"present"`
		Settings     []string `json:"settings"`
		Conflicts    []string `json:"conflicts"`
		Unparsed     []string `json:"unparsed"`
		LeftOut      []string `json:"left_out"`
		InvalidRules []string `json:"invalid_rules"`
		Failed       []string `json:"failed"`
		DryRun       bool     `json:"dry_run"`
	}{len(p.add), len(p.hide), p.present, append([]string{}, p.changed...), append([]string{}, p.conflicts...),
		[]string{}, append([]string{}, leftOut...), append([]string{}, invalidRules...), describeAll(p.tooLarge), f.dryRun}
	for _, v := range p.from.Versions {
		if isTooLarge(v) {
			continue
		}
		if err := decoded[schemas.RuleSet](v.RuleSet).Check(); err != nil {
			result.InvalidRules = append(result.InvalidRules, fmt.Sprintf("%v: %v", v, err))
		}
		if err := p.unparsed[keyOf(v)]; err != nil {
			result.Unparsed = append(result.Unparsed, fmt.Sprintf("%v (ID %d): %v", v, v.ID, err))
		}
	}
	if len(p.conflicts) > 0 {
		result.Added, result.Deleted, result.Settings = 0, 0, []string{}
	}
	return f.Print(cmd, result, func(w io.Writer) error {
		lines := output.Lines{W: w}
		for _, conflict := range p.conflicts[:min(len(p.conflicts), conflictsShown)] {
			lines.Printf("%s", conflict)
		}
		if len(p.conflicts) > 0 {
			return lines.Err
		}
		verb := "imported"
		if f.dryRun {
			verb = "would import"
		}
		lines.Printf("%s %s, %s and the settings of %s; %d of the versions were here already", verb,
			human.Count(len(p.add), "version"), human.Count(len(p.hide), "deletion"),
			human.Count(len(p.changed), "scope"), p.present)
		for _, scope := range p.changed {
			if s := p.settings[scope]; isContext(scope) {
				lines.Printf("%s: compatibility %v, mode %s", describe(scope),
					cmp.Or[any](s.Config["compatibilityLevel"], "inherited"), cmp.Or(s.Mode, "inherited"))
			}
		}
		for _, what := range result.Unparsed {
			lines.Printf("served as text, but neither decoded nor compared: %s", what)
		}
		for _, what := range leftOut {
			lines.Printf("left out, because this registry does not support it: %s", what)
		}
		for _, what := range result.InvalidRules {
			lines.Printf("copied with invalid rules, which clients may refuse: %s", what)
		}
		for _, what := range result.Failed {
			lines.Printf("not copied: %s", what)
		}
		return lines.Err
	})
}

// apply carries out the plan. If it is interrupted, a new plan finds the remaining changes.
func (p *plan) apply(ctx context.Context, client *serde.Client) error {
	scopes := slices.Sorted(maps.Keys(p.settings))
	slices.SortStableFunc(scopes, func(a, b string) int { return cmp.Compare(depth(a), depth(b)) })
	modes := map[string]schemas.Mode{}
	for _, scope := range scopes {
		switch modes[scope] = p.to.Settings[scope].Mode; {
		case !isContext(scope):
			modes[scope] = schemas.Import
		case isReadOnly(modes[scope]):
			modes[scope] = schemas.ReadWrite
		default:
			continue
		}
		if err := setMode(ctx, client, scope, modes[scope]); err != nil {
			return err
		}
	}
	if err := p.writeVersions(ctx, client); err != nil {
		return err
	}
	pin := slices.Contains(p.changed, allContexts)
	// Set the contexts last, because a context's mode can forbid all other changes.
	for _, scope := range slices.Backward(scopes) {
		want := p.settings[scope]
		have := p.to.Settings[scope].Config
		if scope == "" && pin {
			have, modes[scope] = nil, ""
		}
		if err := setConfig(ctx, client, scope, have, want.Config, p.verbatim); err != nil {
			return fmt.Errorf("configure %s: %w", describe(scope), subject.Explain(err))
		}
		if want.Mode != modes[scope] {
			if err := setMode(ctx, client, scope, want.Mode); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeVersions adds versions, and then deletes those that the source has deleted: some registries
// refuse a reference to a deleted version. But if a live version has such a reference, the
// deletions come before that version, which would prevent them.
func (p *plan) writeVersions(ctx context.Context, client *serde.Client) error {
	absent, pending := map[versionKey]bool{}, map[versionKey]bool{}
	for _, v := range p.add {
		absent[keyOf(v)] = true
	}
	for _, v := range p.hide {
		pending[keyOf(v)] = true
	}
	hide := func() error {
		for _, v := range p.hide {
			if !pending[keyOf(v)] || absent[keyOf(v)] {
				continue
			}
			path := fmt.Sprint(subject.Path(v.Subject), "/versions/", v.Version)
			if p.verbatim {
				path += "?verbatim=true"
			}
			if err := client.Do(ctx, http.MethodDelete, path, nil, nil); err != nil {
				return fmt.Errorf("delete %v: %w", v, subject.Explain(err))
			}
			delete(pending, keyOf(v))
		}
		return nil
	}
	for _, v := range p.add {
		isPending := func(r schemas.Reference) bool { return pending[targetOf(v, r)] }
		if !v.Deleted && slices.ContainsFunc(v.References, isPending) {
			if err := hide(); err != nil {
				return err
			}
		}
		if i := slices.IndexFunc(v.References, func(r schemas.Reference) bool { return p.tooLarge[targetOf(v, r)] != "" }); i >= 0 {
			p.tooLarge[keyOf(v)] = fmt.Sprintf("ID %d refers to %s@%d, which is not copied", v.ID, v.References[i].Subject, v.References[i].Version)
			continue
		}
		switch err := p.importVersion(ctx, client, v); {
		case subject.Code(err) == schemas.TooLarge:
			p.tooLarge[keyOf(v)] = fmt.Sprintf("ID %d is too large: %v", v.ID, subject.Explain(err))
		case err != nil:
			return fmt.Errorf("%v: %w", v, subject.Explain(err))
		default:
			delete(absent, keyOf(v))
		}
	}
	return hide()
}

// depth returns a sort key that puts each scope after the scopes whose settings it inherits.
func depth(scope string) int {
	switch {
	case scope == allContexts:
		return 0
	case isContext(scope):
		return 1
	}
	return 2
}

func (p *plan) importVersion(ctx context.Context, client *serde.Client, v subject.Version) error {
	body := v.Request()
	body["id"], body["version"] = v.ID, v.Version
	if p.verbatim {
		body["verbatim"] = true
	}
	var got struct{ ID int32 }
	if err := client.Do(ctx, http.MethodPost, subject.Path(v.Subject)+"/versions", body, &got); err != nil {
		return err
	}
	if got.ID != v.ID {
		return fmt.Errorf("the registry has given the ID %d instead of %d", got.ID, v.ID)
	}
	return nil
}

// setMode sets the mode of a scope, or removes it if mode is empty.
func setMode(ctx context.Context, client *serde.Client, scope string, mode schemas.Mode) (err error) {
	if path := settingPath("mode", scope); mode == "" {
		err = client.Do(ctx, http.MethodDelete, path, nil, nil)
	} else {
		err = client.Do(ctx, http.MethodPut, path+"?force=true", settings{Mode: mode}, nil)
	}
	if err != nil {
		return fmt.Errorf("set the mode of %s: %w", describe(scope), subject.Explain(err))
	}
	return nil
}

func setConfig(ctx context.Context, client *serde.Client, scope string, have, want map[string]any, verbatim bool) error {
	if reflect.DeepEqual(have, want) {
		return nil
	}
	if want == nil {
		return client.Do(ctx, http.MethodDelete, settingPath("config", scope), nil, nil)
	}
	body := map[string]any{}
	for name := range have {
		body[name] = nil // removes the value
	}
	maps.Copy(body, want)
	if verbatim && (want["defaultRuleSet"] != nil || want["overrideRuleSet"] != nil) {
		body["verbatim"] = true
	}
	if level, ok := body["compatibilityLevel"]; ok { // PUT has another name for it
		body["compatibility"] = level
		delete(body, "compatibilityLevel")
	}
	return client.Do(ctx, http.MethodPut, settingPath("config", scope), body, nil)
}
