//go:build integration

package clients

import (
	"path/filepath"
	"strings"
	"testing"

	"chronik/test/lib/node"
)

const (
	shareGroupCommand        = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
	consoleShareConsumer     = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"
	verifiableShareConsumer  = "org.apache.kafka.tools.VerifiableShareConsumer"
	shareConsumerPerformance = "org.apache.kafka.tools.ShareConsumerPerformance"
)

func TestShareConsumerOfJava(t *testing.T) {
	t.Parallel()
	jars := filepath.Dir(installed(t, "java/*.jar"))
	java := installed(t, "java")
	options := node.Java(jars, node.CompileJava(t, jars, "java/Shares.java"))
	addr, prefix := broker(t), prefix(t, "shares")
	suite(t, compactedEnv(t, addr, prefix), java, append(options, "-Xmx256m", "Shares", addr, prefix)...)
}

func TestShareConsumerOfLibrdkafka(t *testing.T) {
	t.Parallel()
	python := installed(t, "python/bin/python")
	addr, prefix := broker(t), prefix(t, "shares")
	suite(t, compactedEnv(t, addr, prefix), python, "python/shares.py", addr, prefix)
}

func TestShareTools(t *testing.T) {
	t.Parallel()
	installed(t, "java")
	addr, prefix := broker(t), prefix(t, "share-tools")
	topic, group := prefix+"-topic", prefix+"-group"
	// run returns the output with single spaces between its words.
	run := func(class string, args ...string) string {
		t.Helper()
		return strings.Join(strings.Fields(mustTool(t, "", class, append(args, "--bootstrap-server", addr)...)), " ") + " "
	}
	manage := func(args ...string) string {
		t.Helper()
		return run(shareGroupCommand, append(args, "--group", group)...)
	}
	row := group + " " + topic + " 0 "
	// finishedThenReset checks start offset and lag after a tool has consumed all records.
	finishedThenReset := func() {
		t.Helper()
		contains(t, manage("--describe"), row+"3 0 ")
		contains(t, manage("--reset-offsets", "--topic", topic, "--to-earliest", "--execute"), row+"0 ")
	}
	run(topicCommand, "--create", "--topic", topic, "--partitions", "1")
	mustTool(t, "one\ntwo\nthree\n", consoleProducer, "--bootstrap-server", addr, "--topic", topic)

	contains(t, run(verifiableShareConsumer, "--topic", topic, "--group-id", group, "--max-messages", "3",
		"--acknowledgement-mode", "sync", "--offset-reset-strategy", "earliest"), `"offsets_acknowledged"`, `"success":true`)
	finishedThenReset()

	console := []string{"--topic", topic, "--group", group, "--max-messages", "3", "--formatter-property", "print.delivery=true"}
	contains(t, run(consoleShareConsumer, append(console, "--release")...), "Delivery:1 one Delivery:1 two Delivery:1 three")
	contains(t, manage("--describe"), row+"0 3 ")
	contains(t, run(consoleShareConsumer, console...), "Delivery:2 one Delivery:2 two Delivery:2 three")
	finishedThenReset()

	contains(t, run(shareGroupCommand, "--list", "--state"), group+" Empty")
	contains(t, run(groupsCommand, "--list"), group+" Share share")
	contains(t, manage("--describe", "--state"), "Empty 0")
	contains(t, manage("--delete-offsets", "--topic", topic), topic+" Successful")
	contains(t, manage("--delete"), "was successful")
	if out := run(shareGroupCommand, "--list"); strings.Contains(out, group) {
		t.Errorf("the deleted group is listed: %s", out)
	}

	// This tool comes last: it does not wait until its member has left.
	contains(t, manage("--reset-offsets", "--topic", topic, "--to-earliest", "--execute"), row+"0 ")
	contains(t, run(shareConsumerPerformance, "--topic", topic, "--group", group, "--num-records", "3", "--timeout", "120000"), ", 3, ")
	contains(t, manage("--describe"), row+"3 0 ")
}
