package console

import (
	"errors"
	"flag"
	"fmt"
	"html"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
)

var scale = flag.Bool("scale", false, "run TestScale")

const (
	scaleTopics, scaleGroups = 10_000, 10_000
	scaleOffsets, scaleBatch = 100_000_000, 10_000
	largeTopic               = "large"

	targetTime  = 300 * time.Millisecond
	targetBytes = 200_000
)

// TestScale prints the times and the weight of each page of a large cluster. Only the weight can
// fail the test, because the times depend on the machine. The CPU time is that of all three nodes,
// with their background work.
func TestScale(t *testing.T) {
	if !*scale {
		t.Skip("a measurement; run make soak SUITE=pages")
	}
	c, began := &cluster{}, time.Now()
	t.Cleanup(c.close)
	c.showLog(t)
	c.start(t)
	for _, fill := range []func(*testing.T){c.addOffsets, c.addTopics, c.addGroups} {
		fill(t)
		t.Logf("filled after %v", time.Since(began).Round(time.Second))
	}
	c.awaitHealthy(t)

	assets := 0
	_, frame, _ := c.page(t, "")
	for _, name := range slices.Compact(slices.Sorted(slices.Values(regexp.MustCompile(`static/[\w.-]+`).FindAllString(frame, -1)))) {
		_, body, _ := c.page(t, name)
		assets += len(body)
	}
	fmt.Printf("weights include %d KB of style sheets, scripts and logo\n%-70s %8s %8s %8s %8s\n", assets/1000, "page", "first", "median", "CPU", "weight")
	link, seen := regexp.MustCompile(`<a [^>]*href="([^"#]*)`), map[string]bool{}
	for queue := append([]string{""}, scalePages...); len(queue) > 0; queue = queue[1:] {
		page := strings.TrimPrefix(queue[0], "./")
		kind := shapeOf(page)
		if strings.Contains(page, "="+largeTopic) {
			kind += " " + largeTopic
		}
		if seen[kind] || pathOf(page) == "login" || strings.Contains(pathOf(page), "export") {
			continue
		}
		seen[kind] = true
		status, body, first := c.page(t, page)
		if !strings.HasPrefix(body, "<!doctype") {
			continue
		}
		var times, costs []time.Duration
		for range 3 {
			before := c.cpuTime(t)
			_, _, took := c.page(t, page)
			times, costs = append(times, took), append(costs, c.cpuTime(t)-before)
		}
		slices.Sort(times)
		miss := ""
		if max(first, times[1], slices.Min(costs)) > targetTime {
			miss = " too slow"
		}
		fmt.Printf("%-70.70s %5d ms %5d ms %5d ms %5d KB%s\n", "/"+page, first.Milliseconds(), times[1].Milliseconds(),
			slices.Min(costs).Milliseconds(), (len(body)+assets)/1000, miss)
		refused := status == http.StatusConflict // a dry run that the state of the cluster refuses
		if status != http.StatusOK && !refused || len(body)+assets > targetBytes {
			t.Errorf("%s: status %d, %d bytes", page, status, len(body)+assets)
		}
		for _, match := range link.FindAllStringSubmatch(body, -1) {
			queue = append(queue, html.UnescapeString(match[1]))
		}
	}
}

// cpuTime returns the CPU time that the nodes have used, in Linux's steps of 10 ms.
func (c *cluster) cpuTime(t *testing.T) (sum time.Duration) {
	t.Helper()
	for _, p := range c.processes {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid()))
		check(t, err)
		_, afterName, _ := strings.Cut(string(stat), ") ")
		var user, system time.Duration
		_, err = fmt.Sscan(strings.Join(strings.Fields(afterName)[11:13], " "), &user, &system)
		check(t, err)
		sum += (user + system) * 10 * time.Millisecond
	}
	return sum
}

// scalePages are those that no link leads to.
var scalePages = []string{
	"topic?topic=" + largeTopic, "records?topic=" + largeTopic, "topics?q=topic-099", "groups?q=group-099",
	"record?topic=" + largeTopic + "&partition=0&offset=50000000",
}

func (c *cluster) page(t *testing.T, page string) (status int, body string, took time.Duration) {
	t.Helper()
	req, err := http.NewRequestWithContext(testkit.Context(t, time.Minute), http.MethodGet, direct(c)+page, nil)
	check(t, err)
	req.Header.Set("Authorization", "Bearer "+c.token)
	began := time.Now()
	resp, err := http.DefaultClient.Do(req)
	check(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(text), time.Since(began)
}

// addOffsets writes the same compressed batch of small records many times, to another node than the
// one that serves the pages.
func (c *cluster) addOffsets(t *testing.T) {
	ctx, client := testkit.Context(t, 10*time.Minute), c.client(t)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: largeTopic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{2}}}}}
	created, err := create.RequestWith(ctx, client)
	check(t, err)
	check(t, kerr.ErrorForCode(created.Topics[0].ErrorCode))
	b, now := record.NewBuilder(), time.Now().UnixMilli()
	b.Codec = record.Zstd
	for range scaleBatch {
		b.Add(now, nil, []byte("1"))
	}
	batch, err := b.AppendTo(nil, new(record.Codecs))
	check(t, err)
	var sending errgroup.Group
	sending.SetLimit(16)
	for range scaleOffsets / scaleBatch {
		sending.Go(func() error {
			req := kmsg.NewPtrProduceRequest()
			req.Acks, req.TimeoutMillis = -1, 60_000
			req.Topics = []kmsg.ProduceRequestTopic{{Topic: largeTopic, TopicID: created.Topics[0].TopicID,
				Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}
			resp, err := req.RequestWith(ctx, client.Broker(2))
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		})
	}
	check(t, sending.Wait())
}

func scaleTopic(i int) string { return fmt.Sprintf("topic-%05d", i) }

// addTopics creates topics with one partition and one replica.
func (c *cluster) addTopics(t *testing.T) {
	ctx, adm := testkit.Context(t, 10*time.Minute), c.admin(t)
	adm.SetTimeoutMillis(120_000)
	var names []string
	for i := range scaleTopics {
		names = append(names, scaleTopic(i))
	}
	for some := range slices.Chunk(names, 1000) {
		created, err := adm.CreateTopics(ctx, 1, 1, nil, some...)
		check(t, errors.Join(err, created.Error()))
	}
}

// addGroups commits offsets: each group has one in its own topic, and every tenth lags in the large
// topic.
func (c *cluster) addGroups(t *testing.T) {
	ctx, adm := testkit.Context(t, 10*time.Minute), c.admin(t)
	var committing errgroup.Group
	committing.SetLimit(64)
	for i := range scaleGroups {
		committing.Go(func() error {
			offsets := kadm.Offsets{}
			offsets.AddOffset(scaleTopic(i%scaleTopics), 0, 0, -1)
			if i%10 == 0 {
				offsets.AddOffset(largeTopic, 0, int64(i)*(scaleOffsets/scaleGroups), -1)
			}
			return adm.CommitAllOffsets(ctx, fmt.Sprintf("group-%05d", i), offsets)
		})
	}
	check(t, committing.Wait())
}
