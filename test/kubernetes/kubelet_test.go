//go:build integration && linux

package kubernetes

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/testkit"
	"chronik/test/node"
)

const (
	domain = "." + namespace + ".svc.cluster.local"
	zones  = 3
)

// kubelet runs the pods of a control plane. Each gets a new loopback address, and a root directory
// with the binary, its volumes and /etc/hosts. The directory outlives the pod, as its claim does.
type kubelet struct {
	*control
	binary []byte
	image  map[string]string // its variables
	probes *http.Client

	mu      sync.Mutex
	running map[string]*pod // by UID
	hosts   map[string]string
	started int
	logs    map[string]string // of ended processes, by the pod's name
}

type pod struct {
	object
	ip, root string
	cmd      *exec.Cmd
	ended    chan struct{}
	stopping time.Time
	ready    bool
	reported string
}

func startKubelet(c *control) *kubelet {
	binary, err := os.ReadFile(node.Binary(c.t))
	must(c.t, err)
	k := &kubelet{control: c, binary: binary, image: imageVariables(c.t), running: map[string]*pod{}, logs: map[string]string{}}
	trust := c.trust.Clone()
	trust.ServerName = "chronik" + domain
	k.probes = &http.Client{Transport: &http.Transport{TLSClientConfig: trust}, Timeout: 5 * time.Second}
	for i := range zones {
		c.create("/api/v1/nodes", object{"metadata": object{"name": fmt.Sprint("machine-", i), "labels": object{"topology.kubernetes.io/zone": fmt.Sprint("zone-", i)}}})
	}
	c.t.Cleanup(func() {
		for _, p := range k.running {
			_ = p.cmd.Process.Kill()
			<-p.ended
		}
		for name, log := range k.logs {
			if c.t.Failed() {
				c.t.Logf("%s:\n%s", name, tail([]byte(log), 3000))
			}
		}
	})
	testkit.Run(c.t, func(ctx context.Context) {
		for last := ""; clock.Sleep(ctx, clock.System{}, 200*time.Millisecond); {
			if err := k.sync(); err != nil && err.Error() != last {
				last = err.Error()
				c.t.Log("kubelet:", err)
			}
		}
	})
	return k
}

// imageVariables returns the variables that the Dockerfile sets.
func imageVariables(t *testing.T) map[string]string {
	text, err := os.ReadFile(filepath.Join(node.Root(t), "Dockerfile"))
	must(t, err)
	env := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] == "ENV" {
			for _, word := range words[1:] {
				name, value, _ := strings.Cut(word, "=")
				env[name] = value
			}
		}
	}
	return env
}

func (k *kubelet) sync() error {
	pods, err := k.call("GET", core+"pods", nil)
	if err != nil {
		return err
	}
	services, err := k.call("GET", core+"services", nil)
	if err != nil {
		return err
	}
	var errs []error
	for _, o := range pods.list("items") {
		errs = append(errs, k.syncPod(o))
	}
	return errors.Join(append(errs, k.publish(services.list("items")))...)
}

func (k *kubelet) syncPod(o object) error {
	uid, path := o.text("metadata.uid"), core+"pods/"+o.name()
	p, deleted := k.running[uid], o.at("metadata.deletionTimestamp") != nil
	switch phase := o.text("status.phase"); {
	case deleted && (p == nil || p.over()):
		k.forget(uid)
		_, err := k.call("DELETE", path, object{"gracePeriodSeconds": 0, "preconditions": object{"uid": uid}})
		return err
	case o.text("spec.nodeName") == "":
		machine := fmt.Sprint("machine-", int(o.name()[len(o.name())-1]-'0')%zones)
		_, err := k.call("POST", path+"/binding", object{"metadata": object{"name": o.name()}, "target": object{"kind": "Node", "name": machine}})
		return err
	case phase == "Succeeded" || phase == "Failed":
		return nil
	case p == nil:
		return k.launch(o)
	case deleted && p.stopping.IsZero():
		p.stopping = time.Now()
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
	case deleted && time.Since(p.stopping) > time.Duration(o.number("spec.terminationGracePeriodSeconds"))*time.Second:
		k.t.Errorf("%s has not stopped within its grace period", o.name())
		_ = p.cmd.Process.Kill()
	}
	phase, ready := "Running", "False"
	switch {
	case p.over() && o.text("spec.restartPolicy") == "Never":
		phase = map[bool]string{true: "Succeeded", false: "Failed"}[p.cmd.ProcessState.Success()]
	case p.over() && !deleted:
		if p.cmd.ProcessState.Exited() {
			k.t.Errorf("%s has ended by itself: %v", o.name(), p.cmd.ProcessState)
		}
		k.forget(uid)
		return nil
	default:
		if k.probe(p, "livenessProbe") >= 400 {
			k.t.Errorf("%s fails its liveness probe", o.name())
		}
		if p.ready = k.probe(p, "readinessProbe") == http.StatusOK; p.ready {
			ready = "True"
		}
	}
	if p.reported == phase+ready {
		return nil
	}
	conditions := []object{{"type": "Ready", "status": ready, "lastTransitionTime": time.Now().UTC().Format(time.RFC3339)}}
	_, err := k.call("PATCH", path+"/status", object{"status": object{"phase": phase, "conditions": conditions}})
	if err == nil {
		p.reported = phase + ready
	}
	return err
}

func (p *pod) over() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

func (k *kubelet) forget(uid string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.running, uid)
}

func (p *pod) host() string { return p.text("spec.hostname") + "." + p.text("spec.subdomain") + domain }

// port returns the number of a named port.
func (p *pod) port(name string) string {
	for _, port := range p.list("spec.containers.0.ports") {
		if port["name"] == name {
			return port.text("containerPort")
		}
	}
	return name
}

// probe returns the status of a probe; 0 without a response.
func (k *kubelet) probe(p *pod, name string) int {
	get := p.part("spec.containers.0." + name + ".httpGet")
	if get == nil {
		return 0
	}
	resp, err := k.probes.Get(strings.ToLower(get.text("scheme")) + "://" + p.ip + ":" + p.port(get.text("port")) + get.text("path"))
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

// everyInterface matches a listener without a host. The pods share a network, so each gets its
// own name there. That is the only change of what the chart has rendered.
var everyInterface = regexp.MustCompile(`(=|//)(:\d+)`)

func (k *kubelet) launch(o object) error {
	p := &pod{object: o, ip: fmt.Sprint("127.0.1.", k.started+1), root: filepath.Join(k.dir, o.name()), ended: make(chan struct{})}
	env, err := k.environment(o)
	if err == nil {
		err = k.mount(p)
	}
	if err != nil {
		return err
	}
	p.cmd = &exec.Cmd{Path: "/chronik", Args: []string{"/chronik"}, Dir: "/", Env: []string{}}
	for _, arg := range o.texts("spec.containers.0.args") {
		p.cmd.Args = append(p.cmd.Args, everyInterface.ReplaceAllString(expand(arg, env), "${1}"+p.host()+"${2}"))
	}
	for name, value := range env {
		p.cmd.Env = append(p.cmd.Env, name+"="+value)
	}
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: p.root, Pdeathsig: syscall.SIGKILL}
	if security := o.part("spec.securityContext"); os.Getenv(envInside) == "root" {
		p.cmd.SysProcAttr.Credential = &syscall.Credential{
			Uid: uint32(security.number("runAsUser")), Gid: uint32(security.number("runAsGroup")), Groups: []uint32{uint32(security.number("fsGroup"))},
		}
	}
	var log strings.Builder
	p.cmd.Stdout, p.cmd.Stderr = &log, &log
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := errors.Join(k.writeHosts(p), p.cmd.Start()); err != nil {
		return err
	}
	k.started++
	k.running[o.text("metadata.uid")] = p
	go func() {
		_ = p.cmd.Wait()
		k.mu.Lock()
		k.logs[o.name()] += log.String()
		k.mu.Unlock()
		close(p.ended)
	}()
	return nil
}

// command returns what `kubectl exec NAME -- /chronik ARGS` runs.
func (k *kubelet) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	uid := k.get(core + "pods/" + name).text("metadata.uid")
	k.mu.Lock()
	defer k.mu.Unlock()
	cmd, main := exec.CommandContext(ctx, "/chronik", args...), k.running[uid].cmd
	cmd.Dir, cmd.Env, cmd.SysProcAttr = main.Dir, main.Env, main.SysProcAttr
	return cmd
}

var reference = regexp.MustCompile(`\$\$|\$\(\w+\)`)

// expand replaces $(NAME) and $$ as the kubelet does.
func expand(text string, env map[string]string) string {
	return reference.ReplaceAllStringFunc(text, func(match string) string {
		if match == "$$" {
			return "$"
		}
		if value, ok := env[match[2:len(match)-1]]; ok {
			return value
		}
		return match
	})
}

func (k *kubelet) environment(o object) (map[string]string, error) {
	env := maps.Clone(k.image)
	if o.text("spec.enableServiceLinks") != "false" {
		return nil, errors.New("the pod asks for the variables of services")
	}
	for _, e := range o.list("spec.containers.0.env") {
		value := expand(e.text("value"), env)
		if field := e.text("valueFrom.fieldRef.fieldPath"); field != "" {
			value, _ = o.part("metadata.labels")[strings.Split(field, "'")[1]].(string)
		}
		if ref := e.part("valueFrom.configMapKeyRef"); ref != nil {
			from, err := k.call("GET", core+"configmaps/"+ref.text("name"), nil)
			if err != nil {
				return nil, err
			}
			value = from.text("data." + ref.text("key"))
		}
		env[e.text("name")] = value
	}
	return env, nil
}

// mount fills the pod's root directory. Only claims are writable, and only through fsGroup.
func (k *kubelet) mount(p *pod) error {
	errs := []error{os.MkdirAll(p.root+"/etc", 0o755), os.WriteFile(p.root+"/chronik", k.binary, 0o755)}
	paths := map[any]string{}
	for _, m := range p.list("spec.containers.0.volumeMounts") {
		paths[m["name"]] = p.root + m.text("mountPath")
	}
	for _, v := range p.list("spec.volumes") {
		dir := paths[v["name"]]
		errs = append(errs, os.MkdirAll(dir, 0o755))
		if v["persistentVolumeClaim"] != nil {
			errs = append(errs, os.MkdirAll(dir+"/lost+found", 0o700), os.Chmod(dir, 0o775))
			if os.Getenv(envInside) == "root" {
				errs = append(errs, os.Chown(dir, 0, p.number("spec.securityContext.fsGroup")))
			}
			continue
		}
		source := "configmaps/" + v.text("configMap.name")
		if v["secret"] != nil {
			source = "secrets/" + v.text("secret.secretName")
		}
		from, err := k.call("GET", core+source, nil)
		errs = append(errs, err)
		for name, value := range from.part("data") {
			text := []byte(value.(string))
			if v["secret"] != nil {
				text, _ = base64.StdEncoding.DecodeString(value.(string))
			}
			errs = append(errs, os.WriteFile(filepath.Join(dir, name), text, 0o644))
		}
	}
	return errors.Join(errs...)
}

// publish plays DNS and the proxy. It maps the names of pods and services, and node ports, to the
// pods that the services select.
func (k *kubelet) publish(services []object) (err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hosts = map[string]string{}
	for _, s := range services {
		for _, p := range k.running {
			if !s.part("spec.selector").selects(p.object) || !p.ready && s.text("spec.publishNotReadyAddresses") != "true" {
				continue
			}
			k.hosts[s.name()+domain] = max(k.hosts[s.name()+domain], p.ip)
			if s.text("spec.clusterIP") == "None" && p.text("spec.subdomain") == s.name() {
				k.hosts[p.host()] = p.ip
			}
			if port := s.text("spec.ports.0.nodePort"); port != "" {
				k.hosts[":"+port] = p.ip + ":" + p.port(s.text("spec.ports.0.targetPort"))
			}
		}
	}
	for _, p := range k.running {
		err = errors.Join(err, k.writeHosts(p))
	}
	return err
}

// writeHosts replaces a pod's /etc/hosts. Go caches the file for 5 s, like a DNS record.
func (k *kubelet) writeHosts(p *pod) error {
	var text strings.Builder
	fmt.Fprintln(&text, p.ip, p.host())
	for name, ip := range k.hosts {
		if name[0] != ':' && name != p.host() {
			fmt.Fprintln(&text, ip, name)
		}
	}
	file := p.root + "/etc/hosts"
	return errors.Join(os.WriteFile(file+".new", []byte(text.String()), 0o644), os.Rename(file+".new", file))
}

// dial connects to a name in the cluster, or to a node port.
func (k *kubelet) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr)
	k.mu.Lock()
	ip, target := k.hosts[host], k.hosts[":"+port]
	k.mu.Unlock()
	if host != outside && ip != "" {
		target = ip + ":" + port
	}
	if target == "" {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	return new(net.Dialer).DialContext(ctx, network, target)
}
