package seeded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/version"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// ErrUnfit means that the edits were not made for the installed Go.
var ErrUnfit = errors.New("the seeded runtime does not fit this Go")

// Env returns the variables that a process needs to follow the schedule of a seed.
func Env(seed uint64) []string {
	return []string{fmt.Sprint("CHRONIK_SCHEDULE=", seed), "GOMAXPROCS=1", "GOGC=off", "GOMEMLIMIT=off", "GODEBUG=", "TZ=UTC"}
}

// envRunning is set for the tests that [Test] runs.
const envRunning = "CHRONIK_SEEDED_RUNTIME"

// Running reports whether [Test] has started this process, which therefore has the seeded runtime.
func Running() bool { return os.Getenv(envRunning) != "" }

// Build compiles the tests of a package, with build tags, on the seeded runtime. It writes to dir,
// which must be empty, and returns the path of the binary.
func Build(ctx context.Context, dir, pkg, tags string) (string, error) {
	binary := filepath.Join(dir, "seeded.test")
	cmd, err := Test(ctx, dir, "-c", "-o", binary, "-tags", tags, pkg)
	if err != nil {
		return "", err
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s on the seeded runtime: %w\n%s", pkg, err, out)
	}
	return binary, nil
}

// Test returns the command `go test` with arguments, on the seeded runtime. It writes to dir, which
// must be empty. The first command compiles every dependency; later ones use Go's cache, whatever
// their dir.
func Test(ctx context.Context, dir string, args ...string) (*exec.Cmd, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT", "GOVERSION").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	installed, goVersion, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	files, err := edited(os.DirFS(filepath.Join(installed, "src")), goVersion)
	if err != nil {
		return nil, err
	}
	// Overlays cannot name files in the module cache, where downloaded toolchains are.
	root := filepath.Join(dir, "go")
	if err := os.Symlink(installed, root); err != nil {
		return nil, err
	}
	overlay, err := writeOverlay(dir, filepath.Join(root, "src"), files)
	if err != nil {
		return nil, err
	}
	// The flags are fixed, so that each caller gets the same binary and the same cached packages.
	fixed := []string{"test", "-overlay", overlay, "-trimpath", "-buildvcs=false", "-ldflags=-w", "-vet=off"}
	cmd := exec.CommandContext(ctx, filepath.Join(root, "bin", "go"), append(fixed, args...)...)
	cmd.Env = append(os.Environ(), "GOROOT="+root, "GOTOOLCHAIN=local", "CGO_ENABLED=0", envRunning+"=1")
	return cmd, nil
}

// edited returns the changed and the new files of a Go's sources, by their names.
func edited(src fs.FS, goVersion string) (map[string]string, error) {
	if goVersion, _, _ = strings.Cut(goVersion, " "); version.Lang(goVersion) != release {
		return nil, fmt.Errorf("%w: it is %s, not %s", ErrUnfit, goVersion, release)
	}
	files := maps.Clone(additions)
	for _, e := range edits {
		text, ok := files[e.file]
		if !ok {
			b, err := fs.ReadFile(src, e.file)
			if err != nil {
				return nil, fmt.Errorf("%w: %w", ErrUnfit, err)
			}
			text = string(b)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return nil, fmt.Errorf("%w: %s has %q %d times", ErrUnfit, e.file, e.old, n)
		}
		files[e.file] = strings.Replace(text, e.old, e.new, 1)
	}
	return files, nil
}

// writeOverlay writes the files to dir, and returns the argument of -overlay that puts them in src.
func writeOverlay(dir, src string, files map[string]string) (string, error) {
	replace := map[string]string{}
	for name, text := range files {
		path := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(src, name)] = path
	}
	b, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, b, 0o644)
}
