package cli

import (
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/compat"
	"chronik/internal/cli/output"
)

// Version is the version of the release. It only names the release: nodes decide what they can do
// together by their levels (package compat).
const Version = "0.19.0"

// builtFrom is the commit of the source, set by `make build`, with the suffix "-dirty" if the tree
// was modified. Other builds use the build information that Go records in a repository.
var builtFrom string

// source returns the commit that the binary was built from, or "" if it is unknown, and whether the
// tree was modified.
func source() (commit string, modified bool) {
	if builtFrom != "" {
		return strings.CutSuffix(builtFrom, "-dirty")
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "", false
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value
		case "vcs.modified":
			modified = s.Value == "true"
		}
	}
	return commit, modified
}

// revision returns the abbreviated commit that the binary was built from, and notes if it had local
// changes.
func revision() string {
	commit, modified := source()
	commit = commit[:min(12, len(commit))]
	if modified {
		commit += ", modified"
	}
	return commit
}

// release returns the name of this build for other nodes, such as "0.9.0 (1f2e3d4c5b6a)".
func release() string {
	if r := revision(); r != "" {
		return Version + " (" + r + ")"
	}
	return Version
}

func newVersion() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  chronik version\n  chronik version --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if asJSON {
				commit, modified := source()
				return output.JSON(cmd.OutOrStdout(), map[string]any{
					"version": Version, "revision": revision(), "commit": commit, "modified": modified,
					"go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH,
					"lowest_level": compat.Oldest, "highest_level": compat.Newest,
				})
			}
			return output.Printf(cmd, "chronik %s, %s, %s/%s\n", release(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON, with the supported cluster levels")
	return cmd
}
