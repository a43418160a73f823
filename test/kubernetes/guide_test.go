//go:build integration && linux

package kubernetes

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/test/guide"
	"chronik/test/node"
)

// TestPodsOfTheGuide installs and upgrades the chart with the guide's commands. Helm and kubectl
// are real, but for kubectl exec, which needs a real kubelet.
func TestPodsOfTheGuide(t *testing.T) {
	if !*long {
		t.Skip("make soak SUITE=pods")
	}
	c := startAPIServer(t)
	c.startControllers()
	k, ctx, home := startKubelet(c), testkit.Context(t, 10*time.Minute), t.TempDir()
	must(t, os.Symlink(filepath.Join(node.Root(t), "deploy"), filepath.Join(home, "deploy")))
	env := []string{"HOME=" + home, "PATH=" + filepath.Dir(program(t, "kubectl")), "KUBECONFIG=" + filepath.Join(c.dir, "kubeconfig")}
	for _, step := range guide.Steps(t, "docs/deploy/kubernetes.md") {
		step.Run(t, func(line string) string {
			cmd := exec.CommandContext(ctx, "bash", "-c", line)
			cmd.Dir, cmd.Env = home, env
			if rest, ok := strings.CutPrefix(line, "kubectl exec "); ok {
				pod, args, _ := strings.Cut(rest, " -- /chronik ")
				cmd = k.command(ctx, pod, strings.Fields(args)...)
			}
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%s: %v\n%s", line, err, out)
			}
			return string(out)
		})
	}
}
