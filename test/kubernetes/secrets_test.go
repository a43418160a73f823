//go:build integration && linux

package kubernetes

import (
	"encoding/base64"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"chronik/internal/base/config"
)

// secretVariables returns what the pods of a StatefulSet or Job get from whole Secrets.
func secretVariables(t *testing.T, all []object, owner object) (env []string) {
	for _, from := range owner.list("spec.template.spec.containers.0.envFrom") {
		for name, encoded := range find(t, all, "Secret", from.text("secretRef.name")).part("data") {
			value, err := base64.StdEncoding.DecodeString(encoded.(string))
			must(t, err)
			env = append(env, name+"="+string(value))
		}
	}
	return env
}

func setting(name, value string) string {
	return "--set-string=config." + strings.ReplaceAll(name, ".", `\.`) + "=" + value
}

// Whatever a node counts as a secret is only in Secrets.
func TestSecretsAreNoArguments(t *testing.T) {
	const value = "https://user:hunter2@example.com"
	args := []string{"--is-upgrade", "--set=maintenance={0}", setting("listener.name.internal.plain.sasl.jaas.config", "hunter2")}
	for _, k := range config.BrokerKeys() {
		if config.IsSecret(k.Name, "hunter2") {
			args = append(args, setting(k.Name, "hunter2"))
		} else if strings.HasSuffix(k.Name, ".url") && config.IsSecret(k.Name, value) {
			args = append(args, setting(k.Name, value))
		}
	}
	all := render(t, args...)
	for _, o := range all {
		if strings.Contains(fmt.Sprint(o), "hunter2") {
			t.Errorf("%s %s shows a secret: %v", o["kind"], o.name(), o)
		}
	}
	for _, owner := range []object{
		find(t, all, "StatefulSet", "chronik"), find(t, all, "Job", "chronik-upgrade-check"), find(t, all, "Job", "chronik-rollback-check"),
	} {
		if env := secretVariables(t, all, owner); len(env) != len(args)-2 {
			t.Errorf("%s gets %d of %d secrets: %q", owner.name(), len(env), len(args)-2, env)
		}
	}
}

func TestChangedSecretReplacesPods(t *testing.T) {
	pod := func(secret string) object {
		all := render(t, setting(config.TokenSecretKey, secret))
		c, err := configOf(t, all, 0)
		must(t, err)
		if got := string(c.Delegation.Secret); got != secret {
			t.Errorf("the node reads %q, want %q", got, secret)
		}
		return find(t, all, "StatefulSet", "chronik").part("spec.template")
	}
	if reflect.DeepEqual(pod("$(first) secret of the tokens"), pod("second secret of the tokens")) {
		t.Error("the pods' template stays the same")
	}
}

func TestNetworkPolicy(t *testing.T) {
	for _, o := range render(t) {
		if o["kind"] == "NetworkPolicy" || o["kind"] == "Secret" {
			t.Errorf("a %s by default", o["kind"])
		}
	}
	all := render(t, variants["everything"]...)
	admits := map[int]string{}
	for _, rule := range find(t, all, "NetworkPolicy", "chronik").list("spec.ingress") {
		for _, port := range rule.list("ports") {
			admits[port.number("port")] = fmt.Sprint(rule.part("from.0.podSelector"))
		}
	}
	nodes := find(t, all, "StatefulSet", "chronik")
	for _, port := range nodes.list("spec.template.spec.containers.0.ports") {
		want := fmt.Sprint(object(nil))
		if port.text("name") == "cluster" {
			want = fmt.Sprint(nodes.part("spec.selector"))
		}
		if got := admits[port.number("containerPort")]; got != want {
			t.Errorf("port %s admits %q, want %q", port.text("name"), got, want)
		}
	}
}

func TestValuesForOpenShift(t *testing.T) {
	all := render(t, "--is-upgrade", "--set=podSecurityContext.runAsUser=null,podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null")
	if text := fmt.Sprint(all); strings.Contains(text, "65532") || !strings.Contains(text, "runAsNonRoot:true") {
		t.Errorf("the objects: %s", text)
	}
}
