package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"chronik/test/cert"
	"chronik/test/node"
)

// TestImage runs the binary with only the files that the Dockerfile copies into the image. It must
// trust the authorities that are among them: without them, no bucket, schema registry or OAuth
// issuer on the internet can be used.
func TestImage(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: chroot needs root")
	}
	file, err := os.ReadFile(filepath.Join(node.Root(t), "Dockerfile"))
	if err != nil {
		t.Fatal(err)
	}
	dir, root := t.TempDir(), t.TempDir()
	certFile, keyFile, _ := cert.Write(t, dir, "x", 1)
	sources := map[string]string{"/src/bin/chronik": node.Binary(t), "/etc/ssl/certs/ca-certificates.crt": certFile}
	for _, copied := range regexp.MustCompile(`(?m)^COPY --from=build (\S+) (\S+)$`).FindAllStringSubmatch(string(file), -1) {
		content, err := os.ReadFile(sources[copied[1]])
		if err != nil {
			t.Fatalf("%s: %v", copied[0], err)
		}
		name := filepath.Join(root, copied[2])
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, content, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	addr := node.FreeAddr(t)
	n := node.New(t, filepath.Join(dir, "data"), "--kafka", "tls://"+addr, "--tls-cert", certFile, "--tls-key", keyFile)
	n.Start()
	cmd := exec.Command("chroot", root, "/chronik", "topic", "list", "-b", addr, "--tls")
	cmd.Env = []string{}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
