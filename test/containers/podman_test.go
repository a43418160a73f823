//go:build integration && linux

package containers

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// envInside marks the test process that has its own network, in which the bridge and the published
// ports disturb nobody.
const envInside = "CHRONIK_TEST_OWN_NETWORK"

// TestMain repeats the command in a new network, if it may.
func TestMain(m *testing.M) {
	probe := exec.Command("unshare", "--net", "--uts", "--pid", "--fork", "--mount-proc", "sh", "-ec", "ip link add type veth; ip link add type bridge")
	if os.Getenv(envInside) == "" && probe.Run() == nil {
		unshare, _ := exec.LookPath("unshare")
		again := []string{unshare, "--net", "sh", "-ec", `ip link set lo up; exec "$@"`, "sh"}
		panic(syscall.Exec(unshare, append(again, os.Args...), append(os.Environ(), envInside+"=1")))
	}
	os.Exit(m.Run())
}

// project is a network of containers, with their named volumes.
type project struct {
	t       *testing.T
	image   *image
	dir     string
	address map[string]string // by the name of the service
}

const bridge = "containers"

// links counts the network interfaces. The kernel removes those of ended containers later.
var links int

func newProject(t *testing.T, img *image, services ...string) *project {
	p := &project{t: t, image: img, dir: t.TempDir(), address: map[string]string{}}
	command(t, "sh", "-ec", `ip link add $0 type bridge; ip address add 10.89.0.1/24 dev $0; ip link set $0 up`, bridge)
	t.Cleanup(func() { command(t, "ip", "link", "delete", bridge) })
	hosts := "127.0.0.1 localhost\n"
	for i, name := range append(services, "client") {
		p.address[name] = fmt.Sprintf("10.89.0.%d", i+2)
		hosts += p.address[name] + " " + name + "\n"
	}
	must(t, os.WriteFile(filepath.Join(p.dir, "hosts"), []byte(hosts), 0o644))
	return p
}

// spec is what a user says about a container.
type spec struct {
	name         string
	env, command []string
	volumes      map[string]string // by mount point: the name of a volume, or an absolute path
	user         string
}

type container struct {
	t    *testing.T
	cmd  *exec.Cmd
	root string
	user string
	env  []string
	log  string
	done chan struct{}
}

// enter prepares the namespaces once the network interface exists, and runs the container's
// command. Its arguments are the root, the host name, the address, the user, pairs of source and
// mount point, "--", and the command.
const enter = `read -r _
root=$1 user=$4; echo "$2" >/proc/sys/kernel/hostname
ip link set lo up; ip address add "$3/24" dev eth0; ip link set eth0 up; shift 4
mount --bind "$root" "$root"; mount -t proc proc "$root/proc"
while [ "$1" != -- ]; do mount --bind "$1" "$root$2"; shift 2; done; shift
mount -o remount,bind,ro "$root"
unshare=$(command -v unshare)
exec env -i "$@" "$unshare" --root "$root" --wd / --setuid "${user%:*}" --setgid "${user#*:}" `

func quoted(words []string) (line string) {
	for _, w := range words {
		line += " '" + strings.ReplaceAll(w, "'", `'\''`) + "'"
	}
	return line
}

// mount returns the source of a mount point. As with Docker, a new volume is a copy of the image's
// directory, or belongs to root if the image has none.
func (p *project) mount(root, point, source string) string {
	must(p.t, os.MkdirAll(root+point, 0o755))
	if filepath.IsAbs(source) {
		return source
	}
	source = p.volume(source)
	if _, err := os.Stat(source); err != nil {
		command(p.t, "cp", "-a", root+point, source)
	}
	return source
}

func (p *project) volume(name string) string { return filepath.Join(p.dir, "volume-"+name) }

func (p *project) start(s spec) *container {
	t, config := p.t, p.image.Config
	links++
	link := "veth" + strconv.Itoa(links)
	c := &container{t: t, root: filepath.Join(p.dir, link), user: config.User, env: slices.Concat(config.Env, s.env), done: make(chan struct{})}
	if s.user != "" {
		c.user = s.user
	}
	command(t, "cp", "-al", p.image.root, c.root)
	command(t, "cp", filepath.Join(p.dir, "hosts"), c.root+"/etc/hosts")
	must(t, os.Chmod(c.root, 0o755))
	must(t, os.Mkdir(c.root+"/proc", 0o755))
	args := []string{c.root, s.name, p.address[s.name], c.user}
	for point := range config.Volumes {
		if s.volumes[point] == "" { // anonymous: it goes with the container
			args = append(args, p.mount(c.root, point, link), point)
		}
	}
	for point, source := range s.volumes {
		args = append(args, p.mount(c.root, point, source), point)
	}
	if s.command == nil {
		s.command = config.Cmd
	}
	script := enter + quoted(slices.Concat(config.Entrypoint, s.command))
	c.cmd = exec.Command("sh", slices.Concat([]string{"-ec", script, "sh"}, args, []string{"--"}, c.env)...)
	c.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
	c.log = c.root + ".log"
	log, err := os.Create(c.log)
	must(t, err)
	defer log.Close()
	c.cmd.Stdout, c.cmd.Stderr = log, log
	stdin, err := c.cmd.StdinPipe()
	must(t, err)
	must(t, c.cmd.Start())
	go func() { _ = c.cmd.Wait(); close(c.done) }()
	t.Cleanup(func() {
		c.kill()
		if t.Failed() {
			t.Logf("log of %s:\n%s", s.name, c.output())
		}
	})
	// A service keeps its hardware address, so that the others' caches stay valid.
	mac := fmt.Sprintf("02:00:00:00:00:%02x", net.ParseIP(p.address[s.name]).To4()[3])
	command(t, "ip", "link", "add", link, "up", "master", bridge, "type", "veth", "peer", "name", "eth0", "address", mac, "netns", c.pid())
	_, err = io.WriteString(stdin, "\n")
	must(t, err)
	must(t, stdin.Close())
	return c
}

func (c *container) pid() string { return strconv.Itoa(c.cmd.Process.Pid) }

func (c *container) output() string {
	text, _ := os.ReadFile(c.log)
	return string(text)
}

func (c *container) kill() {
	_ = c.cmd.Process.Kill() // it may have ended
	<-c.done
}

func (c *container) ended() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// wait returns the exit code.
func (c *container) wait() int {
	c.t.Helper()
	testkit.Eventually(c.t, "the container ends", c.ended)
	return c.cmd.ProcessState.ExitCode()
}

func (c *container) stop() {
	c.t.Helper()
	must(c.t, c.cmd.Process.Signal(syscall.SIGTERM))
	if code := c.wait(); code != 0 {
		c.t.Fatalf("exit code %d after SIGTERM", code)
	}
}

// exec is docker exec.
func (c *container) exec(stdin string, args ...string) (string, error) {
	uid, gid, _ := strings.Cut(c.user, ":")
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Stretch(2*time.Minute))
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--target", c.pid(), "--all", "--root", "--wd", "--setuid", uid, "--setgid", gid}, args...)...)
	cmd.Env, cmd.Stdin, cmd.WaitDelay = c.env, strings.NewReader(stdin), time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// awaitHealthy runs the image's health check until it passes.
func (p *project) awaitHealthy(c *container) *container {
	p.t.Helper()
	testkit.Eventually(p.t, "the container is healthy", func() bool {
		if c.ended() {
			p.t.Fatalf("the container has ended with %v", c.cmd.ProcessState)
		}
		if name, _ := os.ReadFile("/proc/" + c.pid() + "/comm"); string(name) != "chronik\n" {
			return false // not yet in its root
		}
		_, err := c.exec("", p.image.Config.Healthcheck.Test[1:]...)
		return err == nil
	})
	return c
}

// publish forwards a port of this network's loopback interface to a service. An earlier client may
// still have a port from 32768 on, so only the first test can publish one.
func (p *project) publish(port, service, target string) {
	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	must(p.t, err)
	p.t.Cleanup(func() { _ = l.Close() })
	forward := func(from, to net.Conn) {
		_, _ = io.Copy(to, from)
		_, _ = from.Close(), to.Close()
	}
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go func() {
				server, err := net.Dial("tcp", p.address[service]+":"+target)
				if err != nil {
					_ = client.Close()
					return
				}
				go forward(client, server)
				forward(server, client)
			}()
		}
	}()
}
