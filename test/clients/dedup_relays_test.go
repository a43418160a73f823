//go:build integration

package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
	"chronik/test/lib/node"
)

// relay is a client library that obeys commands, with its default settings where it can:
//
//	open MODE CODEC NAME        a new producer: plain, idempotent, or transactional with the ID NAME
//	send TOPIC ID...            a record for each ID; returns their offsets once they are acknowledged
//	begin, commit, abort, close
//	consume TOPIC GROUP COUNT   returns the first values, and commits them for the group
//
// A program reads one command from each line, and answers "ok RESULT..." or "error MESSAGE".
type relay struct {
	name   string
	codecs []string // none for a library that only consumes here
	try    func(words ...string) ([]string, error)
}

func (r *relay) must(t *testing.T, words ...string) []string {
	t.Helper()
	results, err := r.try(words...)
	if err != nil {
		t.Fatalf("%s: %.100s: %v", r.name, strings.Join(words, " "), err)
	}
	return results
}

var relayNames = []string{"Java", "librdkafka", "franz-go", "sarama", "kafka-python", "KafkaJS", "kafka-go"}

func startRelay(t *testing.T, name, bootstrap string) *relay {
	r := &relay{name: name, codecs: codecs}
	var command, env []string
	switch name {
	case "franz-go":
		r.try = (&franzRelay{t: t, seeds: strings.Split(bootstrap, ",")}).run
		return r
	case "Java":
		jars := filepath.Dir(installed(t, "java/*.jar"))
		command = append([]string{installed(t, "java"), "-Xmx256m", "-XX:TieredStopAtLevel=1"},
			append(node.Java(jars, node.CompileJava(t, jars, "java/Relay.java")), "Relay")...)
	case "librdkafka", "kafka-python":
		command = []string{installed(t, "python/bin/python"), "python/relay.py", name}
	case "KafkaJS":
		env = []string{"NODE_PATH=" + filepath.Dir(installed(t, "js/node_modules/kafkajs")),
			"KAFKAJS_NO_PARTITIONER_WARNING=1"}
		command, r.codecs = []string{installed(t, "node"), "js/relay.js"}, codecs[:3]
	case "kafka-go":
		r.codecs = nil
		fallthrough
	default:
		command = []string{buildGo(t, "relay"), name}
	}
	r.try = obeying(t, env, append(command, bootstrap))
	return r
}

func obeying(t *testing.T, env, command []string) func(...string) ([]string, error) {
	cmd := exec.CommandContext(testkit.Context(t, 15*time.Minute), command[0], command[1:]...)
	cmd.Env = append(os.Environ(), env...)
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	lines := bufio.NewScanner(out)
	return func(words ...string) ([]string, error) {
		defer time.AfterFunc(2*time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
		_, err := fmt.Fprintln(in, strings.Join(words, " "))
		for err == nil && lines.Scan() {
			if results, ok := strings.CutPrefix(lines.Text(), "ok"); ok {
				return strings.Fields(results), nil
			} else if message, ok := strings.CutPrefix(lines.Text(), "error "); ok {
				return nil, errors.New(message)
			}
		}
		return nil, errors.Join(errors.New("the program has ended, or hangs"), err)
	}
}

type franzRelay struct {
	t      *testing.T
	seeds  []string
	client *kgo.Client
	opened int
}

func (f *franzRelay) run(words ...string) (results []string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	switch words[0] {
	case "open":
		options := map[string][]kgo.Opt{"plain": {kgo.DisableIdempotentWrite()},
			"transactional": txntest.InTurn(f.opened).Producer(words[3])}
		f.opened++
		codec := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
			"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}[words[2]]
		f.client = client(f.t, f.seeds[0],
			append(options[words[1]], kgo.SeedBrokers(f.seeds...), kgo.ProducerBatchCompression(codec))...)
	case "send":
		var records []*kgo.Record
		for _, id := range words[2:] {
			records = append(records, &kgo.Record{Topic: words[1], Key: []byte("key"),
				Value:   []byte(id + strings.Repeat(" ", 100)),
				Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(id)}}})
		}
		err = f.client.ProduceSync(ctx, records...).FirstErr()
		for _, r := range records {
			results = append(results, fmt.Sprint(r.Offset))
		}
	case "begin":
		err = f.client.BeginTransaction()
	case "commit", "abort":
		err = f.client.EndTransaction(ctx, words[0] == "commit")
	case "close":
		f.client.Close()
	case "consume":
		c := client(f.t, f.seeds[0], kgo.ConsumeTopics(words[1]), kgo.ConsumerGroup(words[2]))
		defer c.Close()
		for count, _ := strconv.Atoi(words[3]); len(results) < count && err == nil; {
			fetches := c.PollFetches(ctx)
			err = fetches.Err()
			fetches.EachRecord(func(r *kgo.Record) { results = append(results, strings.TrimSpace(string(r.Value))) })
		}
		err = errors.Join(err, c.CommitUncommittedOffsets(ctx))
	}
	return results, err
}
