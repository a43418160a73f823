//go:build integration

package console

import (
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

	"chronik/internal/testing/testkit"
)

var scale = flag.Bool("scale", false, "run TestScale")

const (
	targetTime  = 300 * time.Millisecond
	targetBytes = 200_000
)

// TestScale prints the times and the weight of each page of a large cluster. The weight and the CPU
// time can fail the test; the other times depend on the load of the machine. The CPU time is that
// of all three nodes, with their background work, and the least of three requests.
func TestScale(t *testing.T) {
	if !*scale {
		t.Skip("a measurement; run make soak SUITE=console")
	}
	c, began := &cluster{}, time.Now()
	t.Cleanup(c.close)
	c.showLog(t)
	c.start(t)
	for _, fill := range []func(*testing.T){c.addOffsets, c.addLargeValues, c.addSchemas, c.addQueue, c.addTopics, c.addGroups} {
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
		for _, name := range []string{largeTopic, valuesTopic, queueGroup, longSubject} {
			if strings.Contains(page, "="+name) {
				kind += " " + name
			}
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
		if max(first, times[1]) > targetTime {
			miss = " slow"
		}
		fmt.Printf("%-70.70s %5d ms %5d ms %5d ms %5d KB%s\n", "/"+page, first.Milliseconds(), times[1].Milliseconds(),
			slices.Min(costs).Milliseconds(), (len(body)+assets)/1000, miss)
		refused := status == http.StatusConflict // a dry run that the state of the cluster refuses
		if status != http.StatusOK && !refused || len(body)+assets > targetBytes || slices.Min(costs) > targetTime {
			t.Errorf("%s: status %d, %d bytes, %v of CPU time", page, status, len(body)+assets, slices.Min(costs))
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
	"records?topic=" + valuesTopic, "record?topic=" + valuesTopic + "&partition=0&offset=20",
	"group?group=" + queueGroup, "dead-letters?group=" + queueGroup, "dead-retry?do=all&group=" + queueGroup,
	"schema?subject=" + longSubject,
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
