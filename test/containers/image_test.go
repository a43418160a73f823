//go:build integration && linux

package containers

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
	"chronik/test/node"
)

func run(t *testing.T, bin string, env []string, stdin string, args ...string) (string, error) {
	cmd := exec.CommandContext(testkit.Context(t, 2*time.Minute), bin, args...)
	cmd.Env, cmd.Stdin = append([]string{}, env...), strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// onHost runs a client command outside the containers.
func onHost(t *testing.T, env []string, stdin string, args ...string) string {
	t.Helper()
	out, err := run(t, node.Binary(t), env, stdin, args...)
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return out
}

func (c *container) mustExec(stdin string, args ...string) string {
	c.t.Helper()
	out, err := c.exec(stdin, args...)
	if err != nil {
		c.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return out
}

// The tests share one archive, and run in turn because they share the published ports.
func TestImage(t *testing.T) {
	if os.Getenv(envInside) == "" {
		t.Skip("SKIPPED: namespaces need root, unshare and ip")
	}
	images, certFile, keyFile := buildImages(t)
	for arch := range strings.FieldsSeq(*architectures) {
		f, err := elf.Open(filepath.Join(images[arch].root, "chronik"))
		must(t, err)
		if want := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[arch]; f.Machine != want || f.Section(".interp") != nil {
			t.Errorf("the binary for %s is for %v, or is not static", arch, f.Machine)
		}
		must(t, f.Close())
		node.HasDocuments(t, filepath.Join(images[arch].root, "chronik"), filepath.Join(images[arch].root, "usr"))
	}
	img := images[runtime.GOARCH]
	t.Run("RandomPort", func(t *testing.T) { testRandomPort(t, img) }) // first: see publish
	t.Run("Guide", func(t *testing.T) { testGuide(t, img) })
	t.Run("Defaults", func(t *testing.T) { testDefaults(t, img) })
	t.Run("UsersSettingsWin", func(t *testing.T) { testUsersSettingsWin(t, img) })
	t.Run("VolumeOfRoot", func(t *testing.T) { testVolumeOfRoot(t, img) })
	t.Run("ScratchVolume", func(t *testing.T) { testScratchVolume(t, img) })
	t.Run("MountedFiles", func(t *testing.T) { testMountedFiles(t, img) })
	t.Run("Authorities", func(t *testing.T) { testAuthorities(t, img, certFile, keyFile) })
	t.Run("Compose", func(t *testing.T) { testCompose(t, img) })
}

var dataVolume = map[string]string{"/data": "data"}

// A node starts beside a Kubernetes service named kafka, on a volume with lost+found.
func testDefaults(t *testing.T, img *image) {
	p := newProject(t, img, "kafka")
	must(t, os.Mkdir(filepath.Join(p.mount(img.root, "/data", "data"), "lost+found"), 0o700))
	links := []string{"KAFKA_PORT=tcp://10.89.0.2:9092", "KAFKA_SERVICE_HOST=10.89.0.2", "KAFKA_PORT_9092_TCP_PORT=9092"}
	c := p.awaitHealthy(p.start(spec{name: "kafka", env: links, volumes: dataVolume}))
	onHost(t, nil, "first\n", "produce", "orders", "-b", p.address["kafka"]+":9092")
	if out := c.mustExec("", "chronik", "topic", "list"); !strings.Contains(out, "orders") {
		t.Errorf("topics: %s", out)
	}
	c.stop()
	info, err := os.Stat(filepath.Join(p.volume("data"), "node"))
	must(t, err)
	if uid := info.Sys().(*syscall.Stat_t).Uid; uid != 65532 {
		t.Errorf("the node has run as user %d", uid)
	}
	if out := c.output(); strings.Contains(out, "KAFKA_") || strings.Contains(out, "CHRONIK_IMAGE") {
		t.Error("the log names variables that the user has not set")
	}
}

func testUsersSettingsWin(t *testing.T, img *image) {
	p := newProject(t, img, "kafka", "secure")
	p.awaitHealthy(p.start(spec{name: "kafka", env: []string{"CHRONIK_KAFKA=sasl://0.0.0.0:9092", "CHRONIK_HTTP=:7000"}}))
	refusesStrangers(t, p.address["kafka"]+":9092")
	p.awaitHealthy(p.start(spec{name: "secure", command: strings.Fields("start --secure --kafka 0.0.0.0:9092"), volumes: dataVolume}))
	for _, name := range []string{"node", "secure"} {
		_, err := os.Stat(filepath.Join(p.volume("data"), name))
		must(t, err)
	}
}

// The earlier image ran as root, and ignored the variables that were left in compose files.
func testVolumeOfRoot(t *testing.T, img *image) {
	p := newProject(t, img, "kafka")
	must(t, os.Mkdir(p.volume("data"), 0o755))
	c := p.awaitHealthy(p.start(spec{name: "kafka", user: "0:0", volumes: dataVolume}))
	c.mustExec("first\n", "chronik", "produce", "orders")
	c.kill()
	must(t, os.Remove(filepath.Join(p.volume("data"), "kafka.variables")))
	upgraded := spec{name: "kafka", env: []string{"KAFKA_NODE_ID=0", "KAFKA_LOG_RETENTION_MS=1"}, volumes: dataVolume}
	for _, owned := range []string{"", p.volume("data")} { // the second time after chown without -R
		if owned != "" {
			must(t, os.Chown(owned, 65532, 65532))
		}
		if c = p.start(upgraded); c.wait() == 0 || !strings.Contains(c.output(), "chown -R 65532:65532 /data") {
			t.Fatal("the node has not said what to do")
		}
	}
	command(t, "chown", "-R", "65532:65532", p.volume("data"))
	elsewhere := spec{name: "kafka", env: []string{"CHRONIK_DATA=/data/new"}, volumes: dataVolume}
	if c = p.start(elsewhere); c.wait() == 0 || !strings.Contains(c.output(), "remove the key") {
		t.Fatal("the node has not noticed the earlier data")
	}
	c = p.awaitHealthy(p.start(upgraded))
	if out := c.mustExec("", "chronik", "consume", "orders", "--from", "start", "--count", "1"); !strings.Contains(out, "first\n") {
		t.Errorf("read %q", out)
	}
	if !strings.Contains(c.output(), "KAFKA_LOG_RETENTION_MS, KAFKA_NODE_ID") {
		t.Error("the log does not name the variables")
	}
}

// Pods with a read-only root often have a volume on /tmp, which ends with the pod.
func testScratchVolume(t *testing.T, img *image) {
	p := newProject(t, img, "kafka")
	p.awaitHealthy(p.start(spec{name: "kafka", volumes: map[string]string{"/data": "data", "/tmp": "scratch"}}))
	_, err := os.Stat(filepath.Join(p.volume("data"), "node"))
	must(t, err)
}

func testMountedFiles(t *testing.T, img *image) {
	p, dir := newProject(t, img, "kafka"), t.TempDir()
	must(t, os.WriteFile(dir+"/server.properties", []byte("listeners=SASL_PLAINTEXT://:9092\n"), 0o644))
	must(t, os.WriteFile(dir+"/kafka_jaas.conf", []byte(`KafkaServer { PlainLoginModule required user_shop="secret"; };`), 0o644))
	command(t, "chmod", "-R", "a+rX", dir)
	p.awaitHealthy(p.start(spec{name: "kafka", volumes: map[string]string{"/mnt/shared/config": dir}}))
	addr := p.address["kafka"] + ":9092"
	refusesStrangers(t, addr)
	onHost(t, []string{"CHRONIK_USER=shop", "CHRONIK_PASSWORD=secret"}, "first\n", "produce", "orders", "-b", addr)
}

// Without the image's authorities, no public bucket, schema registry or OAuth issuer can be
// used.
func testAuthorities(t *testing.T, img *image, certFile, keyFile string) {
	p, secrets := newProject(t, img, "kafka"), t.TempDir()
	command(t, "sh", "-ec", `cat "$1" "$2" >"$0/node.pem"; chmod -R a+rX "$0"`, secrets, certFile, keyFile)
	env := strings.Fields("KAFKA_ADVERTISED_LISTENERS=SSL://127.0.0.1:9092 KAFKA_SSL_KEYSTORE_FILENAME=node.pem KAFKA_SSL_KEYSTORE_TYPE=PEM")
	c := p.awaitHealthy(p.start(spec{name: "kafka", env: env, volumes: map[string]string{"/etc/kafka/secrets": secrets}}))
	c.mustExec("", "chronik", "topic", "list", "--tls")
}

// Outside the image too, the variables take effect.
func TestVariablesWithoutImage(t *testing.T) {
	addr := node.FreeAddr(t)
	cmd := exec.Command(node.Binary(t), "start", "--data", t.TempDir(), "--kafka", addr, "--http", "none")
	cmd.Env = []string{"KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://" + addr, "KAFKA_AUTO_CREATE_TOPICS_ENABLE=false", "KAFKA_CFG_NUM_PARTITIONS=6"}
	must(t, cmd.Start())
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	var out string
	testkit.Eventually(t, "the node serves", func() bool {
		var err error
		out, err = run(t, node.Binary(t), nil, "", "topic", "create", "orders", "-b", addr)
		return err == nil
	})
	if !strings.Contains(out, "6 partitions") {
		t.Errorf("created: %s", out)
	}
	if _, err := run(t, node.Binary(t), nil, "x\n", "produce", "typo", "--timeout", "2s", "-b", addr); err == nil {
		t.Error("a client has created a topic by writing to it")
	}
}
