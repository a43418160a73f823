//go:build integration

package clients

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/node/http/api"
)

// ownNodes has an api.Client for the Kafka address of each node that the tests have started.
var ownNodes sync.Map

// addErased continues the compacted topic with records of which chronik then erases some: whole
// batches in a row, a part of a compressed batch, two whole segments, and the log's last batches.
// It returns the records that the topic has afterwards. Another broker gets no further records.
func addErased(t *testing.T, ctx context.Context, addr, topic string, want []string) []string {
	t.Helper()
	web, own := ownNodes.Load(addr)
	if !own {
		return want
	}
	plain := client(t, addr, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.NoCompression()))
	packing := client(t, addr, kgo.DefaultProduceTopic(topic), kgo.ProducerBatchCompression(kgo.GzipCompression()),
		kgo.ProducerLinger(100*time.Millisecond))
	// With compaction, the log would end with a tombstone.
	policy := []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("delete")}}
	must(kadm.NewClient(plain).AlterTopicConfigs(ctx, policy, topic))(t)
	send := func(c *kgo.Client, size int, keys ...string) {
		t.Helper()
		var batch []*kgo.Record
		for _, key := range keys {
			batch = append(batch, &kgo.Record{Key: []byte(key), Value: make([]byte, size)})
			if key != "erased" {
				want = append(want, keyAndSize(batch[len(batch)-1]))
			}
		}
		must(c.ProduceSync(ctx, batch...).First())(t)
	}
	neighbours := func() {
		for range 3 {
			send(plain, 5, "erased")
		}
	}
	neighbours()
	send(packing, 1000, "erased", "first", "erased", "second", "erased")
	send(plain, largeValue, "erased")
	send(plain, largeValue, "erased")
	send(plain, largeValue, "third")
	neighbours()
	body := api.NewErasure{Keys: []string{"erased"}, Topics: []string{topic}}
	if err := web.(api.Client).ChangeInto(ctx, "POST", "/v1/erasures", body, new(api.ErasurePlan)); err != nil {
		t.Fatal(err)
	}
	for found := (api.SearchView{More: true}); found.More || len(found.Records) > 0; time.Sleep(100 * time.Millisecond) {
		if err := web.(api.Client).Get(ctx, "/v1/search?limit=1&query=key=erased&topic="+topic, &found); err != nil {
			t.Fatalf("the records of %s are not erased: %v", topic, err)
		}
	}
	return want
}

// addLateRecord writes one more record once a consumer has read the topic, and has waited at the
// erased batches at its end. It returns want with that record.
func addLateRecord(t *testing.T, addr, topic string, want []string) []string {
	t.Helper()
	web, own := ownNodes.Load(addr)
	if !own {
		return want
	}
	read := must(bytesOut(t.Context(), web.(api.Client), topic))(t)
	for _, r := range want {
		_, size, _ := strings.Cut(r, ":")
		read += must(strconv.ParseFloat(size, 64))(t)
	}
	producer, late := client(t, addr), &kgo.Record{Topic: topic, Key: []byte("late"), Value: []byte("!")}
	var waiting sync.WaitGroup
	t.Cleanup(waiting.Wait)
	waiting.Go(func() {
		ctx := t.Context()
		for clock.Pause(ctx, 300*time.Millisecond) == nil {
			if sent, _ := bytesOut(ctx, web.(api.Client), topic); sent >= read-largeValue/2 { // less what gzip saves
				break
			}
		}
		if clock.Pause(ctx, 2*time.Second) != nil {
			return
		}
		if err := producer.ProduceSync(ctx, late).FirstErr(); err != nil && ctx.Err() == nil {
			t.Errorf("the late record: %v", err)
		}
	})
	return append(slices.Clip(want), keyAndSize(late))
}

func bytesOut(ctx context.Context, web api.Client, topic string) (float64, error) {
	body, err := web.Open(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	defer func() { _ = body.Close() }()
	text, err := io.ReadAll(body)
	sample := regexp.MustCompile(`chronik_topic_bytes_out_total\{[^}]*"` + topic + `"[^}]*\} (\S+)`).FindSubmatch(text)
	if err != nil || sample == nil {
		return 0, fmt.Errorf("the metrics lack the bytes sent from %s: %v", topic, err)
	}
	return strconv.ParseFloat(string(sample[1]), 64)
}
