//go:build integration

package clients

import (
	"os/exec"
	"path/filepath"
	"testing"

	"chronik/test/lib/node"
)

var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

func TestKafkaPython(t *testing.T) {
	t.Parallel()
	python := installed(t, "python/bin/python")
	addr, prefix := broker(t), prefix(t, "kafka-python")
	suite(t, compactedEnv(t, addr, prefix), python, "python/suite_kafka_python.py", addr, prefix)
	storedCodecs(t, addr, prefix, 900, codecs...)
}

func TestConfluentPython(t *testing.T) {
	t.Parallel()
	python := installed(t, "python/bin/python")
	addr, prefix := broker(t), prefix(t, "confluent")
	suite(t, compactedEnv(t, addr, prefix), python, "python/suite_confluent.py", addr, prefix)
	storedCodecs(t, addr, prefix, 900, codecs...)
}

func TestAiokafka(t *testing.T) {
	t.Parallel()
	python := installed(t, "python/bin/python")
	addr, prefix := broker(t), prefix(t, "aiokafka")
	suite(t, compactedEnv(t, addr, prefix), python, "python/suite_aiokafka.py", addr, prefix)
	storedCodecs(t, addr, prefix, 900, codecs...)
}

func TestJava(t *testing.T) {
	t.Parallel()
	jars := filepath.Dir(installed(t, "java/*.jar"))
	java := installed(t, "java")
	options := node.Java(jars, node.CompileJava(t, jars, "java/Suite.java"))
	addr, prefix := broker(t), prefix(t, "java")
	suite(t, compactedEnv(t, addr, prefix), java, append(options, "-Xmx256m", "Suite", addr, prefix)...)
	storedCodecs(t, addr, prefix, 900, codecs...)
}

func TestKafkaJS(t *testing.T) {
	t.Parallel()
	nodejs := installed(t, "node")
	modules := filepath.Dir(installed(t, "js/node_modules/kafkajs"))
	addr, prefix := broker(t), prefix(t, "kafkajs")
	env := append(compactedEnv(t, addr, prefix), "NODE_PATH="+modules, "KAFKAJS_NO_PARTITIONER_WARNING=1")
	suite(t, env, nodejs, "js/suite.js", addr, prefix)
	storedCodecs(t, addr, prefix, 900, "none", "gzip", "snappy")
}

func TestSarama(t *testing.T) { t.Parallel(); goSuite(t, "sarama") }

func TestSegmentio(t *testing.T) { t.Parallel(); goSuite(t, "segmentio") }

// buildGo builds a program in go/, which is a separate module, so that chronik's own does not grow.
func buildGo(t *testing.T, name string) (binary string) {
	t.Helper()
	installed(t, "go.stamp")
	binary = filepath.Join(t.TempDir(), name)
	build := exec.Command("go", "build", "-o", binary, "./"+name)
	build.Dir = "go"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return binary
}

func goSuite(t *testing.T, name string) {
	t.Helper()
	binary := buildGo(t, name)
	addr, prefix := broker(t), prefix(t, name)
	suite(t, compactedEnv(t, addr, prefix), binary, addr, prefix)
	storedCodecs(t, addr, prefix, 900, codecs...)
}
