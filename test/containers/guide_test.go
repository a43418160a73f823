//go:build integration && linux

package containers

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"chronik/test/guide"
	"chronik/test/node"
)

// testGuide plays docker for the commands of "Run in containers". Its last step is docker run.
func testGuide(t *testing.T, img *image) {
	steps := guide.Steps(t, "docs/deploy/containers.md")
	t.Run("compose", func(t *testing.T) {
		var services map[string]service
		var running []*container
		for _, step := range steps[:len(steps)-1] {
			step.Run(t, func(line string) string {
				if file, ok := strings.CutPrefix(line, "export COMPOSE_FILE="); ok {
					services = readCompose(t, filepath.Join(node.Root(t), file))
					return ""
				}
				if line == "docker compose up --wait" {
					_, up := compose(t, img, services)
					running = up()
					return ""
				}
				args := arguments(t, line, "docker compose exec ")
				i := slices.Index(slices.Sorted(maps.Keys(services)), args[0])
				if i < 0 {
					t.Fatalf("no such service: %s", line)
				}
				return running[i].mustExec("", args[1:]...)
			})
		}
	})
	t.Run("run", func(t *testing.T) {
		steps[len(steps)-1].Run(t, func(line string) string {
			var s service
			flags := pflag.NewFlagSet("docker run", pflag.ContinueOnError)
			flags.StringArrayVarP(&s.Ports, "publish", "p", nil, "")
			flags.StringArrayVarP(&s.Volumes, "volume", "v", nil, "")
			env := flags.StringArrayP("env", "e", nil, "")
			must(t, flags.Parse(arguments(t, line, "docker run ")))
			must(t, s.Environment.Encode(*env))
			_, up := compose(t, img, map[string]service{flags.Arg(0): s})
			c := up()[0]
			onHost(t, nil, "first\n", "produce", "orders")
			return c.output()
		})
	})
}

// testRandomPort follows "Tests with containers".
func testRandomPort(t *testing.T, img *image) {
	p := newProject(t, img, "kafka")
	p.publish("32768", "kafka", "9092")
	c := p.awaitHealthy(p.start(spec{name: "kafka"}))
	guide.Steps(t, "docs/start/testcontainers.md")[0].Run(t, func(line string) string {
		if strings.HasPrefix(line, "docker") {
			return c.mustExec("", arguments(t, line, "docker exec NAME ")...)
		}
		return onHost(t, nil, "", arguments(t, line, "chronik ")...)
	})
	onHost(t, nil, "first\n", "produce", "orders", "-b", "localhost:32768")
}

// arguments returns the words of a line that follow a command.
func arguments(t *testing.T, line, command string) []string {
	rest, ok := strings.CutPrefix(line, command)
	if !ok {
		t.Fatalf("the test cannot play this command: %s", line)
	}
	return strings.Fields(rest)
}
